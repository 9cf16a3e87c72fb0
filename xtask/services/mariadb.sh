# As root it only starts with an explicit user. A starting server deletes the temporary files of others, so it has its
# own directory for them.
mkdir data tmp
set -- --no-defaults --datadir="$PWD/data" --tmpdir="$PWD/tmp" --user="$(id -un)"
mariadb-install-db "$@" --auth-root-authentication-method=normal
# The path of the socket is relative, because it is limited to about 100 bytes. Commits survive a crash of the process,
# but not of the machine.
exec mariadbd "$@" --port="$port" --bind-address=127.0.0.1 --socket=s.sock \
    --innodb-flush-log-at-trx-commit=2 --max-connections=1000 \
    --innodb-file-per-table=0
