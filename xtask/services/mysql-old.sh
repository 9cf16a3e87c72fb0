# The newest MySQL keeps its binary log, as by default.
set -- --skip-log-bin
. "$(dirname "$0")/mysql.sh"
