# clients.sh: installs the programs for backups that do not come with their servers.
scripts=$(dirname "$0")
sh -eu "$scripts/debian.sh" "sqlite3 --version" sqlite3 sqlite
sh -eu "$scripts/debian.sh" "mariadb-dump --version" mariadb-client mariadb
sh -eu "$scripts/conda.sh" mysql-client 9.6.0
