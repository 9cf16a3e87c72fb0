use std::path::PathBuf;

/// The kind of server that this test binary uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    MariaDb,
    Mysql,
}

impl Kind {
    /// Returns MySQL if `GOQUEUE_TEST_MYSQLD` names its program, and otherwise MariaDB.
    pub fn of_this_binary() -> Self {
        if std::env::var_os("GOQUEUE_TEST_MYSQLD").is_some() {
            Self::Mysql
        } else {
            Self::MariaDb
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::MariaDb => "mariadb",
            Self::Mysql => "mysql",
        }
    }

    /// Returns the URL of the shared server.
    pub fn url(self) -> String {
        let variable = "GOQUEUE_TEST_MYSQL_URL";
        std::env::var(variable).unwrap_or_else(|_| {
            panic!(
                "{variable} is not set: `cargo xtask test` starts the server and sets it; expected \
                 a URL with or without a database, such as mysql://root@127.0.0.1:3306"
            )
        })
    }

    pub fn program(self) -> PathBuf {
        match self {
            Self::MariaDb => std::env::var_os("GOQUEUE_TEST_MARIADBD")
                .map_or_else(|| "mariadbd".into(), PathBuf::from),
            Self::Mysql => std::env::var_os("GOQUEUE_TEST_MYSQLD")
                .map_or_else(|| "mysqld".into(), PathBuf::from),
        }
    }

    pub fn hint(self) -> &'static str {
        match self {
            Self::MariaDb => "install the server with `apt-get install mariadb-server`",
            Self::Mysql => {
                "run `cargo xtask test`, which installs `mysqld`, or add one to the PATH"
            }
        }
    }

    /// Returns arguments for a small server that starts quickly.
    pub fn args(self) -> &'static [&'static str] {
        match self {
            Self::MariaDb => &[
                // Newer versions would create a key at each start. An argument with a certificate
                // turns TLS on.
                "--skip-ssl",
                "--innodb-log-file-size=8M",
                "--innodb-log-buffer-size=2M",
                "--aria-pagecache-buffer-size=1M",
                "--key-buffer-size=1M",
                "--innodb-flush-log-at-trx-commit=2",
            ],
            Self::Mysql => &[
                "--mysqlx=OFF",
                "--skip-log-bin",
                "--performance-schema=OFF",
                "--innodb-redo-log-capacity=32M",
                "--secure-file-priv=NULL",
                // Commits survive a crash of the process, though not of the machine.
                "--innodb-flush-log-at-trx-commit=2",
            ],
        }
    }
}
