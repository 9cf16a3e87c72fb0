//! Saves and restores the content of a backend, without any code of its driver.

mod redis;
mod sql;
mod sqs;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use goqueue::JobId;
use url::Url;

use crate::scenario::Result;

/// A durable backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are names of products")]
pub enum Backend {
    Redis,
    Mysql,
    Postgres,
    Sqlite,
    Sqs,
    SqsFifo,
}

impl Backend {
    /// Returns the backends for which a release has a driver.
    #[must_use]
    pub fn of(release: &str) -> Vec<Self> {
        let mut backends = vec![Self::Redis, Self::Mysql, Self::Sqs, Self::SqsFifo];
        if release != "2e040dc" {
            backends.extend([Self::Postgres, Self::Sqlite]);
        }
        backends
    }

    fn fixture(self, release: &str) -> PathBuf {
        let file = match self {
            Self::Redis => "redis.jsonl",
            Self::Mysql => "mysql.dump",
            Self::Postgres => "postgres.dump",
            Self::Sqlite => "sqlite.dump",
            Self::Sqs => "sqs.jsonl",
            Self::SqsFifo => "sqs-fifo.jsonl",
        };
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("fixtures")
            .join(release)
            .join(file)
    }
}

/// A database, a file or a prefix for one run of the scenario.
#[derive(Debug)]
pub struct Store {
    backend: Backend,
    name: String,
    url: Url,
}

fn server(name: &str) -> Result<Url> {
    let variable = format!("GOQUEUE_TEST_{name}_URL");
    let missing = |_| format!("{variable} is not set: `cargo xtask test` sets it");
    Ok(env::var(&variable).map_err(missing)?.parse()?)
}

impl Store {
    /// Creates an empty store.
    ///
    /// # Errors
    /// If the server fails. The same applies to every method here.
    pub async fn new(backend: Backend) -> Result<Self> {
        let name = format!("compat{}", JobId::new().as_uuid().simple());
        let mut url = match backend {
            Backend::Redis => server("REDIS")?,
            Backend::Mysql => server("MYSQL")?,
            Backend::Postgres => server("POSTGRES")?,
            Backend::Sqlite => {
                format!("sqlite://{}", env::temp_dir().join(&name).display()).parse()?
            }
            Backend::Sqs | Backend::SqsFifo => server("SQS")?,
        };
        if matches!(backend, Backend::Mysql | Backend::Postgres) {
            sql::run(&url, format!("CREATE DATABASE {name}")).await?;
        }
        if !matches!(backend, Backend::Redis | Backend::Sqlite) {
            url.set_path(&name);
        }
        Ok(Self { backend, name, url })
    }

    /// Creates a store with the content that a release has written.
    pub async fn restore(backend: Backend, release: &str) -> Result<Self> {
        let (store, dump) = (
            Self::new(backend).await?,
            fs::read_to_string(backend.fixture(release))?,
        );
        match backend {
            Backend::Redis => redis::restore(&store, &dump)?,
            Backend::Sqs | Backend::SqsFifo => sqs::restore(&store, &dump).await?,
            _ => sql::run(&store.url, dump).await?,
        }
        Ok(store)
    }

    /// Saves the content as the fixture of a release.
    pub async fn save(&self, release: &str) -> Result {
        let dump = match self.backend {
            Backend::Redis => redis::dump(self)?,
            Backend::Sqs | Backend::SqsFifo => sqs::dump(self).await?,
            _ => sql::dump(self)?,
        };
        Ok(fs::write(self.backend.fixture(release), dump)?)
    }

    /// Runs statements on a SQL backend.
    pub async fn execute(&self, statements: String) -> Result {
        sql::run(&self.url, statements).await
    }

    /// Returns a client for SQS, and the prefix of the store's queues.
    pub fn sqs(&self) -> Result<(aws_sdk_sqs::Client, &str)> {
        Ok((sqs::client(self)?, &self.name))
    }

    /// Returns the settings with which a program connects, as TOML.
    #[must_use]
    pub fn settings(&self) -> String {
        let patient = "response_timeout = '2m'\nconnect_timeout = '2m'";
        let table = match self.backend {
            Backend::Redis => format!("[redis]\nprefix = '{}'\n{patient}", self.name),
            Backend::Mysql => "mysql.acquire_timeout = '2m'".into(),
            Backend::Postgres => "postgres.acquire_timeout = '2m'".into(),
            Backend::Sqlite => String::new(),
            Backend::Sqs => format!("[sqs]\n{patient}"),
            Backend::SqsFifo => format!("[sqs]\nfifo = true\n{patient}"),
        };
        // Keeps the dead letters of old fixtures. On SQS, restored messages are new.
        let days = if self.url.scheme() == "sqs" {
            14
        } else {
            10_000
        };
        format!(
            "driver = '{}'\ndead_letter.retention = '{days}d'\n{table}\n",
            self.url
        )
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The other stores end with the servers of the tests.
        if self.backend == Backend::Sqlite {
            for suffix in ["", "-wal", "-shm"] {
                let _ = fs::remove_file(format!("{}{suffix}", self.url.path()));
            }
        }
    }
}
