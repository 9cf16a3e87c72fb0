//! Saves and restores the content of a backend, without any code of its driver.

mod redis;
mod shift;
mod sql;
mod sqs;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use goqueue::JobId;
use url::Url;

use crate::scenario::Result;
use shift::Shift;

/// The first line of a fixture begins with this, followed by a time. Older fixtures lack it, and
/// are not shifted.
const WRITTEN_AT: &str = "written at ";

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
    /// All backends.
    pub const ALL: [Self; 6] = [
        Self::Redis,
        Self::Mysql,
        Self::Postgres,
        Self::Sqlite,
        Self::Sqs,
        Self::SqsFifo,
    ];

    /// Returns whether it is one of the two kinds of SQS queues.
    #[must_use]
    pub fn is_sqs(self) -> bool {
        matches!(self, Self::Sqs | Self::SqsFifo)
    }

    /// Returns whether it has a fixture in `dir`.
    #[must_use]
    pub fn has_fixture(self, dir: &str) -> bool {
        self.fixture(dir).exists()
    }

    fn fixture(self, dir: &str) -> PathBuf {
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
            .join(dir)
            .join(file)
    }
}

/// A database, a file or a prefix for one run of the scenario.
#[derive(Debug)]
pub struct Store {
    backend: Backend,
    name: String,
    url: Url,
    /// The state store, if the backend has none.
    state: Option<Box<Store>>,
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
        Ok(Self {
            backend,
            name,
            url,
            state: None,
        })
    }

    /// Creates an empty store that also holds state records. For SQS, they are in SQLite.
    pub async fn with_state(backend: Backend) -> Result<Self> {
        let mut store = Self::new(backend).await?;
        if backend.is_sqs() {
            store.state = Some(Box::new(Self::new(Backend::Sqlite).await?));
        }
        Ok(store)
    }

    /// Creates a store with the content of a fixture in `dir`, as it is a day after it was written.
    pub async fn restore(backend: Backend, dir: &str) -> Result<Self> {
        let path = backend.fixture(dir);
        let state = path.with_extension("state.dump");
        let text = fs::read_to_string(path)?;
        let (shift, dump) = match text.strip_prefix(WRITTEN_AT) {
            Some(rest) => {
                let (time, dump) = rest.split_once('\n').ok_or("the fixture is empty")?;
                (Shift::to_yesterday(time.parse()?, shift::now()?), dump)
            }
            None => (Shift::default(), &*text),
        };
        let mut store = Self::load(backend, dump, shift).await?;
        if state.exists() {
            let dump = fs::read_to_string(state)?;
            store.state = Some(Box::new(Self::load(Backend::Sqlite, &dump, shift).await?));
        }
        Ok(store)
    }

    /// Returns a copy, as it is after these days without a worker. Only Redis needs no tool for
    /// that.
    pub async fn after_days(self, days: i64) -> Result<Self> {
        let shift = Shift::back(days, shift::now()?);
        Self::load(self.backend, &self.dump().await?, shift).await
    }

    async fn load(backend: Backend, dump: &str, shift: Shift) -> Result<Self> {
        let store = Self::new(backend).await?;
        match backend {
            Backend::Redis => redis::restore(&store, dump, shift)?,
            Backend::Sqs | Backend::SqsFifo => sqs::restore(&store, &shift.text(dump)).await?,
            // The mode that a full dump sets. In strict mode, MariaDB refuses the values of
            // generated columns.
            Backend::Mysql => {
                let mode = "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';";
                sql::run(&store.url, mode.to_owned() + &shift.sql(dump)).await?;
            }
            _ => sql::run(&store.url, shift.sql(dump)).await?,
        }
        Ok(store)
    }

    /// Saves the content as a fixture in `dir`.
    pub async fn save(&self, dir: &str) -> Result {
        let (path, dump) = (self.backend.fixture(dir), self.dump().await?);
        fs::create_dir_all(path.with_file_name(""))?;
        if let Some(state) = &self.state {
            fs::write(path.with_extension("state.dump"), state.dump().await?)?;
        }
        Ok(fs::write(
            path,
            format!("{WRITTEN_AT}{}\n{dump}", shift::now()?),
        )?)
    }

    /// Returns all that a reader of the backend and its state store sees. For SQLite, these are its
    /// files. Empties SQS.
    pub async fn content(&self) -> Result<String> {
        let mut content = String::new();
        for store in [Some(self), self.state.as_deref()].into_iter().flatten() {
            if store.backend != Backend::Sqlite {
                content += &store.dump().await?;
                continue;
            }
            for suffix in ["", "-wal"] {
                let bytes = fs::read(format!("{}{suffix}", store.url.path()));
                content += &String::from_utf8_lossy(&bytes.unwrap_or_default());
            }
        }
        Ok(content)
    }

    async fn dump(&self) -> Result<String> {
        match self.backend {
            Backend::Redis => redis::dump(self),
            Backend::Sqs | Backend::SqsFifo => sqs::dump(self).await,
            _ => sql::dump(self),
        }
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
        let state = self.state.as_ref();
        let state = state.map_or_else(String::new, |state| {
            format!("state.url = '{}'\n", state.url)
        });
        format!(
            "driver = '{}'\ndead_letter.retention = '{days}d'\n{state}{table}\n",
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
