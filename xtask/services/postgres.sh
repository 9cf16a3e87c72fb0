bin=$(dirname "$0")/postgres-bin
"$bin/initdb" --no-sync -D data -U postgres -A trust -E UTF8 --no-locale
echo 'CREATE DATABASE test' | "$bin/postgres" --single -D data postgres
# Commits survive a crash of the process, but not of the machine. The benchmarks change it back.
echo 'fsync = off' >>data/postgresql.conf
exec "$bin/postgres" -D data -p "$port" -c listen_addresses=127.0.0.1 -c unix_socket_directories= \
    -c max_connections=600
