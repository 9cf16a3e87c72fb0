//! The backends of a contest: their peers, and an empty database for each turn.

use std::{fs, path::Path, time::Duration};

use sqlx::{Connection, Executor, MySqlConnection, PgConnection};

use crate::{
    fleet::{protocol::Protocol, relay::Relay},
    process::{self, Apart},
    sample::Failure,
    servers,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Redis { pid: u32 },
    Postgres,
    Mysql,
    Sqlite,
}

impl Place {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Redis { .. } => "redis",
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Sqlite => "sqlite",
        }
    }

    pub(super) fn peers(self) -> &'static [&'static str] {
        match self {
            Self::Redis { .. } => &["BullMQ", "apalis-redis", "rsmq_async"],
            Self::Postgres => &["River", "awa", "graphile_worker", "apalis-postgres"],
            Self::Mysql => &["apalis-mysql"],
            Self::Sqlite => &["River", "effectum"],
        }
    }

    /// Deletes what the last turn left, and returns the URL of an empty database beside that at
    /// `url`.
    pub(crate) async fn empty(self, url: &str) -> Result<String, Failure> {
        let (server, _) = url.rsplit_once('/').ok_or("expected a URL")?;
        let beside = format!("{server}/contest");
        match self {
            Self::Redis { .. } => return Ok(servers::redis().await?.0),
            Self::Postgres => {
                let mut connection = PgConnection::connect(url).await?;
                connection
                    .execute("DROP DATABASE IF EXISTS contest (FORCE)")
                    .await?;
                connection.execute("CREATE DATABASE contest").await?;
            }
            Self::Mysql => {
                let mut connection = MySqlConnection::connect(url).await?;
                connection
                    .execute("DROP DATABASE IF EXISTS contest")
                    .await?;
                connection.execute("CREATE DATABASE contest").await?;
            }
            Self::Sqlite => {
                let folder = Path::new(beside.trim_start_matches("sqlite://"));
                if folder.exists() {
                    fs::remove_dir_all(folder)?;
                }
                fs::create_dir(folder)?;
                return Ok(format!("{beside}/jobs.db"));
            }
        }
        Ok(beside)
    }

    /// Gives PostgreSQL's planner the statistics that it would soon gather by itself.
    pub(super) async fn analyze(self, url: &str) -> Result<(), Failure> {
        if self == Self::Postgres {
            PgConnection::connect(url).await?.execute("ANALYZE").await?;
        }
        Ok(())
    }

    /// Analyzes only tables of more than one page. With the statistics of an empty table, the
    /// planner would go on scanning all of it while it grows.
    pub(super) async fn analyze_filled(self, url: &str) -> Result<(), Failure> {
        if self == Self::Postgres {
            let mut connection = PgConnection::connect(url).await?;
            let statement = include_str!("analyze_filled.sql");
            connection.execute(statement).await?;
        }
        Ok(())
    }

    /// Starts a relay in front of the server, and returns it with the URL that leads through it.
    pub(super) fn relay(self, url: &str, round_trip: Duration) -> Result<(Relay, String), Failure> {
        let protocol = match self {
            Self::Redis { .. } => Protocol::Redis,
            Self::Postgres => Protocol::postgres(),
            Self::Mysql => Protocol::Mysql,
            Self::Sqlite => return Err("SQLite has no server".into()),
        };
        let (relay, url) = Relay::before(url, protocol, round_trip)?;
        // A relay cannot count encrypted requests.
        let plain = match self {
            Self::Postgres => "?sslmode=disable",
            Self::Mysql => "?ssl-mode=disabled",
            _ => "",
        };
        Ok((relay, url + plain))
    }

    /// Returns the id of the server's main process.
    pub(super) async fn process(self, url: &str) -> Result<u32, Failure> {
        match self {
            Self::Redis { pid } => Ok(pid),
            Self::Postgres => {
                let mut connection = PgConnection::connect(url).await?;
                let session = sqlx::query_scalar("SELECT pg_backend_pid()");
                let session: i32 = session.fetch_one(&mut connection).await?;
                Ok(process::parent_of(session.try_into()?).ok_or("found no server process")?)
            }
            Self::Mysql => {
                let mut connection = MySqlConnection::connect(url).await?;
                let paths = sqlx::query_as("SELECT @@datadir, @@pid_file");
                let (folder, file): (String, String) = paths.fetch_one(&mut connection).await?;
                let text = fs::read_to_string(Path::new(&folder).join(file))?;
                Ok(text.trim().parse()?)
            }
            Self::Sqlite => Err("SQLite has no server".into()),
        }
    }

    /// Keeps a single caller off the processor of Redis, where it would be several times as fast by
    /// chance.
    pub(super) fn apart(self) -> Option<Apart> {
        match self {
            Self::Redis { pid } => Apart::from(pid),
            _ => None,
        }
    }

    /// Returns the bytes that the jobs take, with their indexes. On Redis and SQLite, this includes
    /// all other data.
    pub(crate) async fn bytes(self, url: &str) -> Result<f64, Failure> {
        Ok(match self {
            Self::Redis { .. } => {
                let used = redis_info(url).await?.get("used_memory");
                used.ok_or("the server does not report its memory")?
            }
            Self::Postgres => {
                sqlx::query_scalar("SELECT pg_total_relation_size('goqueue_jobs')::float8")
                    .fetch_one(&mut PgConnection::connect(url).await?)
                    .await?
            }
            Self::Mysql => {
                let mut connection = MySqlConnection::connect(url).await?;
                connection.execute("ANALYZE TABLE goqueue_jobs").await?;
                let query = sqlx::query_scalar(include_str!("bytes.sql")).bind("goqueue_jobs");
                let bytes: u64 = query.fetch_one(&mut connection).await?;
                bytes as f64
            }
            Self::Sqlite => {
                let file = rusqlite::Connection::open(url.trim_start_matches("sqlite://"))?;
                let pragma = |name| file.pragma_query_value(None, name, |row| row.get::<_, f64>(0));
                (pragma("page_count")? - pragma("freelist_count")?) * pragma("page_size")?
            }
        })
    }

    /// Returns the name and version of the server.
    pub(super) async fn version(self, url: &str) -> Result<String, Failure> {
        Ok(match self {
            Self::Redis { .. } => {
                let version: String = redis_info(url)
                    .await?
                    .get("redis_version")
                    .unwrap_or_default();
                format!("Redis {version}")
            }
            Self::Postgres => {
                sqlx::query_scalar(r"SELECT substring(version() FROM '^\S+ \S+')")
                    .fetch_one(&mut PgConnection::connect(url).await?)
                    .await?
            }
            Self::Mysql => {
                sqlx::query_scalar("SELECT CONCAT('MySQL ', VERSION())")
                    .fetch_one(&mut MySqlConnection::connect(url).await?)
                    .await?
            }
            Self::Sqlite => format!("SQLite {}; each peer bundles its own", rusqlite::version()),
        })
    }
}

async fn redis_info(url: &str) -> Result<redis::InfoDict, Failure> {
    let client = redis::Client::open(url)?;
    let mut connection = client.get_multiplexed_async_connection().await?;
    Ok(redis::cmd("INFO").query_async(&mut connection).await?)
}
