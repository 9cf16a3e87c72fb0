//! The servers for the tests.

use std::env;
use std::path::PathBuf;

use tokio::process::Command;

/// The directory with the scripts that install and start the services.
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/services");

/// A server. The script `services/NAME.sh` starts it in an empty directory, on the port `$port`.
/// The next two ports are free too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Service {
    pub(crate) name: &'static str,
    /// The crates whose tests need it.
    pub(crate) crates: &'static [&'static str],
    /// The script in `services/install/` that installs it if it is missing, and the arguments.
    pub(crate) install: &'static [&'static str],
    /// What to send to its port, and a text in the reply when it is ready.
    pub(crate) ready: (&'static str, &'static str),
    /// The environment variables for the tests, starting with its URL. `{port}`, `{cache}` and
    /// `{scripts}` are replaced.
    pub(crate) variables: &'static [(&'static str, &'static str)],
}

const REDIS: &[&str] = &["debian", "redis-server --version", "redis-server", "redis"];
/// For tools, which are only installed.
const NO_SERVER: (&str, &str) = ("", "");
const PING: (&str, &str) = ("PING\r\n", "+PONG");
/// Logs in to the database `test` as `postgres` and runs a query.
const SELECT: (&str, &str) = (
    "\0\0\0\x25\0\x03\0\0user\0postgres\0database\0test\0\0Q\0\0\0\x0dSELECT 1\0",
    "SELECT 1",
);
/// The credentials are not checked.
const SQS_URL: &str = "sqs://us-east-1/?endpoint=http://127.0.0.1:{port}&create_queues=true\
    &access_key_id=test-key&secret_access_key=test-secret&session_token=test-session";

pub(crate) const ALL: &[Service] = &[
    Service {
        name: "redis",
        crates: &[
            "goqueue",
            "goqueue-chaos",
            "goqueue-cli",
            "goqueue-compat",
            "goqueue-http-tests",
            "goqueue-redis",
            "goqueue-table",
        ],
        install: REDIS,
        ready: PING,
        variables: &[("GOQUEUE_TEST_REDIS_URL", "redis://127.0.0.1:{port}/0")],
    },
    Service {
        name: "redis-cluster",
        crates: &["goqueue", "goqueue-cli", "goqueue-redis"],
        install: REDIS,
        ready: ("CONFIG GET proc-title-template\r\n", "all-nodes-serve"),
        variables: &[(
            "GOQUEUE_TEST_REDIS_CLUSTER_URL",
            "redis-cluster://127.0.0.1:{port}",
        )],
    },
    Service {
        name: "redis-old",
        crates: &["goqueue-redis"],
        install: &["conda", "redis-server", "6.2.6"],
        ready: PING,
        variables: &[
            ("GOQUEUE_TEST_REDIS_OLD_URL", "redis://127.0.0.1:{port}/0"),
            (
                "GOQUEUE_TEST_REDIS_SERVER",
                "{cache}/conda/redis-server-6.2.6/bin/redis-server",
            ),
        ],
    },
    Service {
        name: "valkey",
        crates: &["goqueue-redis"],
        install: &["conda", "valkey-server", "9.1.0"],
        ready: PING,
        variables: &[
            ("GOQUEUE_TEST_VALKEY_URL", "redis://127.0.0.1:{port}/0"),
            (
                "GOQUEUE_TEST_VALKEY_SERVER",
                "{cache}/conda/valkey-server-9.1.0/bin/valkey-server",
            ),
        ],
    },
    Service {
        name: "mariadb",
        crates: &[
            "goqueue",
            "goqueue-chaos",
            "goqueue-cli",
            "goqueue-compat",
            "goqueue-examples",
            "goqueue-mysql",
            "goqueue-service",
            "goqueue-table",
        ],
        install: &["debian", "mariadbd --version", "mariadb-server", "mariadb"],
        ready: ("", "MariaDB"),
        variables: &[(
            "GOQUEUE_TEST_MYSQL_URL",
            "mysql://root@127.0.0.1:{port}/test",
        )],
    },
    Service {
        name: "mariadb-new",
        crates: &["goqueue-mysql"],
        install: &["mariadb"],
        ready: ("", "MariaDB"),
        variables: &[
            (
                "GOQUEUE_TEST_MARIADB_NEW_URL",
                "mysql://root@127.0.0.1:{port}/test",
            ),
            ("GOQUEUE_TEST_MARIADBD", "{cache}/mariadb-11.8/bin/mariadbd"),
        ],
    },
    Service {
        name: "mysql-old",
        crates: &["goqueue-mysql"],
        install: &["conda", "mysql-server", "8.0.33"],
        ready: ("", "caching_sha2_password"),
        variables: &[
            (
                "GOQUEUE_TEST_MYSQL8_URL",
                "mysql://root@127.0.0.1:{port}/test",
            ),
            (
                "GOQUEUE_TEST_MYSQLD",
                "{cache}/conda/mysql-server-8.0.33/bin/mysqld",
            ),
        ],
    },
    Service {
        name: "mysql",
        crates: &[
            "goqueue-chaos",
            "goqueue-cli",
            "goqueue-compat",
            "goqueue-mysql",
        ],
        install: &["conda", "mysql-server", "9.6.0"],
        ready: ("", "caching_sha2_password"),
        variables: &[
            (
                "GOQUEUE_TEST_MYSQL9_URL",
                "mysql://root@127.0.0.1:{port}/test",
            ),
            (
                "GOQUEUE_TEST_MYSQLD",
                "{cache}/conda/mysql-server-9.6.0/bin/mysqld",
            ),
        ],
    },
    Service {
        name: "postgres",
        crates: &[
            "goqueue",
            "goqueue-chaos",
            "goqueue-cli",
            "goqueue-compat",
            "goqueue-http-tests",
            "goqueue-postgres",
            "goqueue-service",
            "goqueue-table",
        ],
        install: &[
            "debian",
            "'{scripts}/postgres-bin/postgres' --version",
            "postgresql",
            "postgresql@15",
        ],
        ready: SELECT,
        variables: &[
            (
                "GOQUEUE_TEST_POSTGRES_URL",
                "postgres://postgres@127.0.0.1:{port}/test",
            ),
            ("GOQUEUE_TEST_POSTGRES_BIN", "{scripts}/postgres-bin"),
        ],
    },
    Service {
        name: "postgres-new",
        crates: &["goqueue-postgres"],
        install: &["conda", "postgresql", "18.6"],
        ready: SELECT,
        variables: &[
            (
                "GOQUEUE_TEST_POSTGRES_NEW_URL",
                "postgres://postgres@127.0.0.1:{port}/test",
            ),
            ("GOQUEUE_TEST_POSTGRES_BIN", "{scripts}/postgres-bin"),
            ("postgres_bin", "{cache}/conda/postgresql-18.6/bin"),
        ],
    },
    Service {
        name: "pgbouncer",
        crates: &["goqueue-cli", "goqueue-postgres"],
        install: &["debian", "pgbouncer --version", "pgbouncer", "pgbouncer"],
        ready: SELECT,
        variables: &[(
            "GOQUEUE_TEST_PGBOUNCER_URL",
            "postgres://postgres@127.0.0.1:{port}/test",
        )],
    },
    Service {
        name: "sqs",
        crates: &[
            "goqueue",
            "goqueue-chaos",
            "goqueue-cli",
            "goqueue-compat",
            "goqueue-sqs",
            "goqueue-table",
        ],
        install: &["python", "sqs", "ministack==1.5.33"],
        ready: ("GET /_ministack/health HTTP/1.0\r\n\r\n", "\"sqs\""),
        variables: &[
            ("GOQUEUE_TEST_SQS_URL", SQS_URL),
            ("GOQUEUE_TEST_SQS_SERVER", "{cache}/sqs/bin/ministack"),
        ],
    },
    Service {
        name: "sqs-strict",
        crates: &["goqueue-sqs"],
        install: &[
            "python",
            "sqs-strict",
            "localstack-core[base-runtime]==4.12.0",
            "cbor2==5.7.1",
            "pyopenssl==25.3.0",
        ],
        ready: (
            "GET /_localstack/health HTTP/1.0\r\n\r\n",
            "\"sqs\": \"running\"",
        ),
        variables: &[("GOQUEUE_TEST_SQS_STRICT_URL", SQS_URL)],
    },
    Service {
        name: "schemathesis",
        crates: &["goqueue-http-tests"],
        install: &["python", "schemathesis", "schemathesis==4.32.5"],
        ready: NO_SERVER,
        variables: &[(
            "GOQUEUE_TEST_SCHEMATHESIS",
            "{cache}/schemathesis/bin/schemathesis",
        )],
    },
    Service {
        name: "chromium",
        crates: &["goqueue-http-tests"],
        install: &[
            "debian",
            "chromedriver --version",
            "chromium-driver",
            "--cask google-chrome chromedriver",
        ],
        ready: (
            "GET /status HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "\"ready\":true",
        ),
        variables: &[("GOQUEUE_TEST_CHROMIUM_URL", "http://127.0.0.1:{port}")],
    },
    Service {
        name: "clients",
        crates: &["goqueue-compat"],
        install: &["clients"],
        ready: NO_SERVER,
        variables: &[(
            "GOQUEUE_TEST_MYSQL_CLIENTS",
            "{cache}/conda/mysql-client-9.6.0/bin",
        )],
    },
    Service {
        name: "prometheus",
        crates: &["goqueue-cli"],
        install: &["conda", "prometheus", "2.34.0"],
        ready: NO_SERVER,
        variables: &[(
            "GOQUEUE_TEST_PROMETHEUS",
            "{cache}/conda/prometheus-2.34.0/bin/prometheus",
        )],
    },
    Service {
        name: "promtool",
        crates: &["goqueue-cli"],
        install: &["debian", "promtool --version", "prometheus", "prometheus"],
        ready: NO_SERVER,
        variables: &[("GOQUEUE_TEST_PROMTOOL", "promtool")],
    },
    Service {
        name: "languages",
        crates: &["goqueue-cli"],
        install: &["languages"],
        ready: NO_SERVER,
        variables: &[("GOQUEUE_TEST_LANGUAGES", "{cache}/languages")],
    },
];

/// Returns the services with these names.
pub(crate) fn named(names: &[&str]) -> Result<Vec<Service>, String> {
    let find = |name: &&str| {
        let service = ALL.iter().find(|service| service.name == *name);
        service.copied().ok_or_else(|| {
            let all: Vec<&str> = ALL.iter().map(|service| service.name).collect();
            format!(
                "unknown service `{name}`, expected one of: {}",
                all.join(", ")
            )
        })
    };
    names.iter().map(find).collect()
}

impl Service {
    pub(crate) fn is_server(&self) -> bool {
        self.ready != NO_SERVER
    }

    /// Returns the variables for a server on this port.
    pub(crate) fn environment(&self, port: u16) -> impl Iterator<Item = (&'static str, String)> {
        let fill = move |text: &str| filled(text).replace("{port}", &port.to_string());
        self.variables
            .iter()
            .map(move |(name, value)| (*name, fill(value)))
    }

    /// Returns the command that installs the service if it is missing.
    pub(crate) fn installer(&self) -> Command {
        let (name, args) = self.install.split_first().unwrap_or((&"", &[]));
        let mut command = script(&format!("install/{name}"));
        command.args(args.iter().copied().map(filled));
        command
    }

    /// Returns the command that starts the server on this port.
    pub(crate) fn starter(&self, port: u16) -> Command {
        let mut command = script(self.name);
        command.env("port", port.to_string());
        command
    }
}

fn script(name: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-eu", &format!("{SCRIPTS}/{name}.sh")])
        .env("cache", cache())
        .env("PATH", path());
    command
}

/// Returns `PATH` with the directories of servers, which are usually only in that of root.
pub(crate) fn path() -> String {
    let path = env::var("PATH").unwrap_or_default();
    format!("{path}:/usr/local/sbin:/usr/sbin")
}

fn filled(text: &str) -> String {
    let cache = cache().display().to_string();
    text.replace("{cache}", &cache)
        .replace("{scripts}", SCRIPTS)
}

/// Returns the directory of installed servers, which all clones of the repository share.
pub(crate) fn cache() -> PathBuf {
    let given = env::var_os("XDG_CACHE_HOME").filter(|cache| !cache.is_empty());
    let cache = given.map(PathBuf::from);
    let cache = cache.or_else(|| Some(env::home_dir()?.join(".cache")));
    cache.unwrap_or_else(env::temp_dir).join("goqueue")
}
