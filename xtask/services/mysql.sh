# Copying an empty database is faster than creating one.
cp -r "$(dirname "$GOQUEUE_TEST_MYSQLD")/data" data
mkdir tmp
echo 'CREATE DATABASE test' >first.sql
# The path of the socket is relative, because it is limited to about 100 bytes. Commits survive a crash of the process,
# but not of the machine.
exec "$GOQUEUE_TEST_MYSQLD" --no-defaults --datadir="$PWD/data" --tmpdir="$PWD/tmp" --user="$(id -un)" \
    --port="$port" --bind-address=127.0.0.1 --socket=s.sock --pid-file=pid --init-file="$PWD/first.sql" \
    --mysqlx=OFF --secure-file-priv=NULL --sync-binlog=0 --performance-schema=OFF \
    --innodb-redo-log-capacity=256M --innodb-flush-log-at-trx-commit=2 --max-connections=1000 \
    --innodb-file-per-table=0 "$@"
