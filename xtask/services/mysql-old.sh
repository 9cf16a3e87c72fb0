. "$(dirname "$0")/mysql.sh"
