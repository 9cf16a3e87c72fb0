//! The backends, isolated for each test.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use goqueue::{
    Config, JobId, Queue,
    mysql::sqlx::{self, AssertSqlSafe, Connection, MySqlConnection, PgConnection},
};

use super::program::{Answer, goqueue, run};

/// The backends that the command is tested on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Redis,
    RedisCluster,
    Mysql,
    Postgres,
    Sqlite,
    Sqs,
    SqsFifo,
    /// SQS with `state.url`.
    SqsWithState,
}

/// Declares a test per backend for an `async fn(Kind)`. `listing` stands for the backends that list
/// waiting jobs, and keep a unique key as long as its job is live.
macro_rules! on_backends {
    ($test:ident: all) => { on_backends!($test: listing, sqs, sqs_fifo); };
    ($test:ident: listing $(, $more:ident)*) => {
        on_backends!($test: redis, cluster, mysql, postgres, sqlite $(, $more)*);
    };
    ($test:ident: $($backend:ident),+) => {
        mod $test { $(crate::places::on_backends!(@choose $test $backend);)+ }
    };
    ($test:ident with Python and Node: $($backend:ident),+) => {
        mod $test { $(crate::places::on_backends!(@declare $test $backend "needs Python and Node: `cargo xtask test --extended`");)+ }
    };
    (@choose $test:ident sqlite) => { crate::places::on_backends!(@declare $test sqlite); };
    (@choose $test:ident $backend:ident) => {
        crate::places::on_backends!(@declare $test $backend "needs a server: `cargo xtask test`, with and without `--extended`");
    };
    (@declare $test:ident $backend:ident $($reason:literal)?) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
        $(#[ignore = $reason])?
        async fn $backend() {
            super::$test(crate::places::Kind::named(stringify!($backend))).await;
        }
    };
}
pub(super) use on_backends;

/// Returns the settings for all timeouts of requests, as TOML.
pub(super) fn timeouts(limit: &str) -> String {
    let keys = [
        "redis.connect",
        "redis.response",
        "sqs.connect",
        "sqs.response",
        "mysql.acquire",
        "mysql.answer",
        "postgres.acquire",
        "postgres.answer",
    ];
    keys.map(|key| format!("{key}_timeout = \"{limit}\"\n"))
        .concat()
}

impl Kind {
    pub(super) fn named(name: &str) -> Self {
        match name {
            "redis" => Self::Redis,
            "cluster" => Self::RedisCluster,
            "mysql" => Self::Mysql,
            "postgres" => Self::Postgres,
            "sqlite" => Self::Sqlite,
            "sqs" => Self::Sqs,
            "sqs_fifo" => Self::SqsFifo,
            "sqs_with_state" => Self::SqsWithState,
            _ => panic!("unknown backend `{name}`"),
        }
    }

    pub(super) fn is_sqs(self) -> bool {
        matches!(self, Self::Sqs | Self::SqsFifo | Self::SqsWithState)
    }

    pub(super) fn url(self) -> String {
        let variable = match self {
            Self::Redis => "GOQUEUE_TEST_REDIS_URL",
            Self::RedisCluster => "GOQUEUE_TEST_REDIS_CLUSTER_URL",
            Self::Mysql => "GOQUEUE_TEST_MYSQL_URL",
            Self::Postgres => "GOQUEUE_TEST_POSTGRES_URL",
            Self::Sqlite => return "sqlite://".into(),
            Self::Sqs | Self::SqsFifo | Self::SqsWithState => "GOQUEUE_TEST_SQS_URL",
        };
        std::env::var(variable).unwrap_or_else(|_| {
            panic!("{variable} is not set: `cargo xtask test` starts the server and sets it")
        })
    }
}

/// The part of a backend that belongs to one test: a prefix, a database, a schema or a file.
pub(super) struct Place {
    pub(super) url: String,
    pub(super) config: PathBuf,
    kind: Kind,
    /// The statement that removes the tables.
    removal: Option<String>,
}

impl Place {
    pub(super) async fn new(kind: Kind) -> Self {
        Self::with(kind, "").await
    }

    /// Creates a place with additional settings, as TOML.
    pub(super) async fn with(kind: Kind, settings: &str) -> Self {
        let id = JobId::new().as_uuid().simple().to_string();
        let name = format!("goqueue_cli_{id}");
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(&name);
        std::fs::create_dir_all(&folder).unwrap();
        let (mut url, mut table, mut removal) = (kind.url(), String::new(), None);
        let prefix = format!("redis.prefix = \"cli-{id}\"\n");
        match kind {
            Kind::Mysql => {
                run_sql(&url, &format!("CREATE DATABASE {name}")).await;
                url = format!("{}/{name}", server_of(&url));
                removal = Some(format!("DROP DATABASE {name}"));
            }
            Kind::Postgres => {
                // Much cheaper than a database.
                // Other tests have transactions in this database, whose age `doctor` has to see.
                let create = format!(
                    "CREATE ROLE {name} LOGIN PASSWORD 'test' IN ROLE pg_read_all_stats; CREATE SCHEMA AUTHORIZATION {name}; \
                     ALTER ROLE {name} SET search_path = {name}"
                );
                run_sql(&url, &create).await;
                let (_, rest) = url.split_once("://").unwrap();
                url = format!(
                    "postgres://{name}:test@{}",
                    rest.rsplit('@').next().unwrap()
                );
                removal = Some(format!("DROP SCHEMA {name} CASCADE; DROP ROLE {name}"));
            }
            Kind::Sqlite => {
                let path = folder.join("jobs.db");
                std::fs::write(&path, "").unwrap();
                url += path.to_str().unwrap();
            }
            Kind::Redis | Kind::RedisCluster => table = prefix,
            Kind::Sqs | Kind::SqsFifo | Kind::SqsWithState => {
                let (region, options) = url.split_once("/?").unwrap();
                url = format!("{region}/cli-{id}-?{options}");
                table = format!("sqs.fifo = {}\n", kind == Kind::SqsFifo);
                if kind == Kind::SqsWithState {
                    table += &format!("state.url = '{}'\n{prefix}", Kind::Redis.url());
                }
            }
        }
        let patient = timeouts("60s") + "enqueue_timeout = '2m'\nworker.lease = '5m'";
        let config = folder.join("goqueue.toml");
        std::fs::write(
            &config,
            format!("driver = '{url}'\n{patient}\n{table}{settings}\n"),
        )
        .unwrap();
        Self {
            url,
            config,
            kind,
            removal,
        }
    }

    /// Returns the command, configured for this backend.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = goqueue();
        command.args(args).arg("--config").arg(&self.config);
        command
    }

    pub(super) fn run(&self, args: &[&str]) -> Answer {
        run(&mut self.command(args))
    }

    pub(super) fn config(&self) -> Config {
        Config::from_file(&self.config).unwrap()
    }

    pub(super) async fn queue(&self) -> Queue {
        Queue::connect(&self.config()).await.unwrap()
    }

    /// Runs a statement in the place's database.
    pub(super) async fn sql(&self, text: &str) {
        run_sql(&self.url, text).await;
    }

    /// Removes the files and the tables.
    pub(super) async fn leave(self) {
        std::fs::remove_dir_all(self.config.parent().unwrap()).unwrap();
        if let Some(removal) = &self.removal {
            run_sql(&self.kind.url(), removal).await;
        }
    }
}

/// Returns the URL without its database.
pub(super) fn server_of(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap();
    format!("{scheme}://{}", rest.split('/').next().unwrap())
}

async fn run_sql(url: &str, text: &str) {
    let statement = sqlx::raw_sql(AssertSqlSafe(text.to_owned()));
    if url.starts_with("postgres") {
        let mut connection = PgConnection::connect(url).await.unwrap();
        statement.execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
    } else {
        let mut connection = MySqlConnection::connect(url).await.unwrap();
        statement.execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
    }
}
