//! Settings for queues and workers, from a TOML file and `GOQUEUE_*` environment variables.
//!
//! [`Config::load`] reads `goqueue.toml`, and then the variables, which override the file. Workers
//! use the settings of the queue that they are built from.
//!
//! ```toml
//! driver = "postgres://app@db.example/shop"
//!
//! [worker]
//! concurrency = 64 # or GOQUEUE_WORKER__CONCURRENCY=64
//! ```
//!
//! ```
//! # use goqueue_core::{Config, Queue, Result};
//! # async fn example() -> Result<()> {
//! let config = Config::load()?;
//! let queue = Queue::connect(&config).await?;
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/configuration.md`. `docs/src/settings.md` lists every key.

mod encryption;
mod finished;
pub(crate) mod limit;
mod limits;
mod load;
mod password;
mod raw;
mod settings;
mod text;
mod unapplied;

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    dead_letter::DeadLetterMode,
    driver::DriverUrl,
    error::{Error, Result, secrets},
    job::{QueueName, duration, rate},
    retry::RetryPolicy,
};

pub use crate::error::config::ConfigError;
pub use duration::{
    advice as duration_advice, deserialize as deserialize_duration,
    option as deserialize_duration_opt, parse as parse_duration,
};
pub use finished::FinishedConfig;
use limit::Limit;
pub use password::{Login, Password, PasswordError};
pub use secrets::redact;
pub use settings::Setting;
pub(crate) use text::bare;
pub use text::{decode_text, is_this_machine, parse_flag, unexpanded};

/// The file that [`Config::load`] reads unless `GOQUEUE_CONFIG` names another one.
pub const DEFAULT_FILE: &str = "goqueue.toml";
/// The variable that names another file for [`Config::load`].
pub const FILE_VARIABLE: &str = "GOQUEUE_CONFIG";
/// The maximum number of jobs that a worker can run at once.
pub const MAX_CONCURRENCY: usize = 100_000;
/// The shortest lease.
pub const MIN_LEASE: Duration = Duration::from_millis(100);
/// The longest lease. This is the limit of SQS, so that a setting works on every backend. A job may
/// take longer, since its lease is extended while it runs.
pub const MAX_LEASE: Duration = Duration::from_secs(12 * 3600);
/// The default number of workers that may be lost with a job. One loss is ordinary. After the
/// second, the job starts alone, so that the third is not the fault of another job.
pub const DEFAULT_MAX_LOST_WORKERS: u32 = 3;
/// The default time for which running jobs may continue after the signal to stop. Releasing the
/// others takes up to six seconds more, and Kubernetes kills a process after 30.
pub const DEFAULT_SHUTDOWN_GRACE: Duration = Duration::from_secs(20);
/// The longest hold of a limit.
pub const MAX_HOLD: Duration = rate::LONGEST;
/// The range of `worker.idle_poll`.
pub(crate) const IDLE_POLLS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(3600);
/// The largest weight of a queue.
pub const MAX_WEIGHT: u32 = 1_000;

/// The source of settings that the program sets itself.
const BY_PROGRAM: &str = "the program";

/// The configuration of queues and workers.
///
/// ```
/// # use goqueue_core::Config;
/// let config = Config::from_toml(r#"
///     driver = "memory://"
///     [worker]
///     concurrency = 8
///     lease = "60s"
///     queues = { critical = 6, default = 3, low = 1 }
/// "#)?;
/// assert_eq!(config.worker.concurrency, 8);
///
/// let error = Config::from_toml("[worker]\nlease = 60").unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     "config key `worker.lease`: invalid type: integer `60`, expected a duration with its unit, \
///      such as \"500ms\", \"30s\", \"5m\" or \"1h 30m\"",
/// );
/// # Ok::<(), goqueue_core::Error>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The URL of the backend. Until one is set, this reads `memory://`, and connecting fails.
    pub driver: DriverUrl,
    /// How long enqueuing waits for the backend.
    pub enqueue_timeout: Duration,
    /// Settings of workers.
    pub worker: WorkerConfig,
    /// The default retry policy.
    pub retry: RetryPolicy,
    /// What to do with dead letters.
    pub dead_letter: DeadLetterConfig,
    /// The URL of another backend that keeps the state which processes share, such as paused queues
    /// and results (`state.url`). Needed for backends that have no store for it, such as SQS.
    pub state: Option<DriverUrl>,
    /// Whether finished jobs are kept, and where.
    pub finished: FinishedConfig,
    /// The limits over all workers, by name.
    pub limits: BTreeMap<String, Limit>,
    pub(crate) encryption: encryption::Encryption,
    /// Driver-specific tables by name.
    tables: DriverTables,
    sources: settings::Sources,
    passwords: password::Passwords,
    /// Whether the connection only serves to examine the backend, as that of `goqueue doctor` does.
    /// Drivers then accept a server that is unsafe for new jobs, such as a Redis that evicts keys.
    /// False by default; no file or variable sets it.
    pub is_for_diagnosis: bool,
}

/// Settings of a worker.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct WorkerConfig {
    /// The maximum number of jobs running at once.
    pub concurrency: usize,
    /// The maximum number of jobs of single queues running at once.
    pub queue_concurrency: BTreeMap<QueueName, usize>,
    /// How long a job stays reserved if its worker dies. Extended while the job runs.
    pub lease: Duration,
    /// How long running jobs may continue after the shutdown signal.
    pub shutdown_grace: Duration,
    /// The timeout of a run if the job sets none. Without it, only a run that is silent is stopped.
    pub timeout: Option<Duration>,
    /// How many workers may be lost with a job before it becomes a dead letter.
    pub max_lost_workers: u32,
    /// How long a job waits for a worker that has its handler and can read its payload, before it
    /// becomes a dead letter.
    pub unknown_job_timeout: Duration,
    /// The queues to serve and their weights. If empty, the queues of the worker's job types and
    /// `default`.
    pub queues: BTreeMap<QueueName, u32>,
    /// Whether a queue is served only while all queues of higher weight are empty.
    pub strict: bool,
    /// How many jobs a worker may reserve beyond its free slots. With 0, `reserve_ahead` decides.
    pub prefetch: u16,
    /// Whether a worker reserves short jobs shortly before it has slots for them.
    pub reserve_ahead: bool,
    /// Whether a priority is served only while the higher ones of its queue have no ready job.
    pub strict_priorities: bool,
    /// How often a worker without jobs polls, for servers that bill each request. `None` means the
    /// usual intervals.
    pub idle_poll: Option<Duration>,
}

impl WorkerConfig {
    /// Returns how long a dormant worker puts off regular work, such as reports and clean-ups.
    pub(crate) fn longest_rest(&self) -> Duration {
        self.idle_poll.unwrap_or_default() * 30
    }
}

/// What to do with dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetterConfig {
    /// Whether dead letters are stored or discarded.
    pub mode: DeadLetterMode,
    /// How long the driver keeps dead letters.
    pub retention: Duration,
}

/// Driver-specific tables, not deserialized yet. They may contain secrets.
#[derive(Clone, Default)]
struct DriverTables(BTreeMap<String, Value>);

impl std::fmt::Debug for DriverTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            driver: DriverUrl::new("memory://"),
            enqueue_timeout: Duration::from_secs(10),
            worker: WorkerConfig::default(),
            retry: RetryPolicy::default(),
            dead_letter: DeadLetterConfig::default(),
            state: None,
            finished: FinishedConfig::default(),
            limits: BTreeMap::new(),
            encryption: encryption::Encryption::default(),
            tables: DriverTables::default(),
            sources: settings::Sources::default(),
            is_for_diagnosis: false,
            passwords: password::Passwords::default(),
        }
    }
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            concurrency: 32,
            queue_concurrency: BTreeMap::new(),
            lease: Duration::from_secs(60),
            shutdown_grace: DEFAULT_SHUTDOWN_GRACE,
            timeout: None,
            max_lost_workers: DEFAULT_MAX_LOST_WORKERS,
            unknown_job_timeout: Duration::from_secs(24 * 3600),
            queues: BTreeMap::new(),
            strict: false,
            prefetch: 0,
            reserve_ahead: true,
            strict_priorities: false,
            idle_poll: None,
        }
    }
}

impl Default for DeadLetterConfig {
    fn default() -> Self {
        Self {
            mode: DeadLetterMode::Store,
            retention: Duration::from_secs(14 * 24 * 3600),
        }
    }
}

impl Config {
    /// Loads `goqueue.toml` (or the file named by `GOQUEUE_CONFIG`), then `GOQUEUE_*` variables.
    ///
    /// A missing `goqueue.toml` is not an error; a missing file named by `GOQUEUE_CONFIG` is. Every
    /// key is also a variable: `worker.concurrency` is `GOQUEUE_WORKER__CONCURRENCY`. Variables
    /// that begin with `GOQUEUE_TEST_` or `GOQUEUE_WEB_` are ignored, and so are those that
    /// Kubernetes sets for services.
    ///
    /// # Errors
    /// A [`ConfigError`] with the key, where it was set, the expected and the given value.
    pub fn load() -> Result<Self> {
        crate::system::init::listen();
        load::from_environment(std::env::vars_os(), None)
    }

    /// Loads the file `path`, then `GOQUEUE_*` variables except `GOQUEUE_CONFIG`.
    ///
    /// # Errors
    /// As for [`load`](Config::load).
    pub fn load_file(path: impl AsRef<std::path::Path>) -> Result<Self> {
        crate::system::init::listen();
        load::from_environment(std::env::vars_os(), Some(path.as_ref()))
    }

    /// Loads one file and ignores variables.
    ///
    /// # Errors
    /// As for [`load`](Config::load).
    pub fn from_file(path: impl AsRef<std::path::Path>) -> Result<Self> {
        load::from_file(path.as_ref())
    }

    /// Parses TOML text.
    ///
    /// # Errors
    /// As for [`load`](Config::load).
    pub fn from_toml(text: &str) -> Result<Self> {
        load::from_toml(text)
    }

    /// Returns the same configuration for another backend.
    #[must_use]
    pub fn with_driver(mut self, url: impl Into<DriverUrl>) -> Self {
        let former = std::mem::replace(&mut self.driver, url.into());
        self.passwords.note_former(former);
        self.sources.add("driver", BY_PROGRAM);
        self
    }

    /// Returns the configuration without `state.url` and `finished.url`, for a connection that
    /// holds no jobs, such as a sink. For the drivers; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn without_other_backends(&self) -> Self {
        let mut config = self.clone();
        config.state = None;
        config.finished.url = None;
        config
    }

    /// Adds the origin of a setting, its file or variable, to an error about that setting. Drivers
    /// do not know the origin.
    #[must_use]
    pub fn located(&self, mut error: Error) -> Error {
        let origin = |key: &str| self.sources.of(key).filter(|origin| origin != BY_PROGRAM);
        match &mut error {
            Error::Config(error) if error.origin.is_none() => error.origin = origin(&error.key),
            Error::UnknownDriver { set_by, .. } | Error::DriverNotCompiled { set_by, .. } => {
                *set_by = origin("driver");
            }
            _ => {}
        }

        error
    }

    /// Deserializes the table of driver `name`, or the table `serve` or `forward`. Returns the
    /// default if there is none.
    ///
    /// # Errors
    /// As for [`load`](Config::load). Values of keys that may be secrets are not quoted.
    pub fn driver_table<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T> {
        match self.tables.0.get(name) {
            None => Ok(T::default()),
            Some(table) => Ok(load::read(&mut table.clone(), name, &|key| {
                self.sources.of(key)
            })?),
        }
    }
}
