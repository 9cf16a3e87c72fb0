. "$(dirname "$0")/postgres.sh"
