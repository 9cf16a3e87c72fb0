PATH=$(dirname "$GOQUEUE_TEST_MARIADBD"):$PATH
. "$(dirname "$0")/mariadb.sh"
