//! The servers of the backends. Each has a file here and a line in [`NAMES`] and [`start`].

mod mysql;
mod postgres;
mod postgres_standby;
mod redis;
mod redis_cluster;
mod sqlite;
mod sqs;

use std::{fmt, time::Duration};

use async_trait::async_trait;
use goqueue::{BoxError, Config, Queue};
use goqueue_conformance::server::PrivateServer;
use tokio::time::{Instant, sleep};

/// The names of the backends on the command line.
pub const NAMES: &[&str] = &[
    "redis", "postgres", "mysql", "mysql9", "sqlite", "sqs", "sqs-fifo",
];

/// How long a server may take to start.
const PATIENCE: Duration = Duration::from_secs(120);

/// A private server of a backend.
#[async_trait(?Send)]
pub trait Backend: fmt::Debug {
    /// Returns bytes that occur in every call that changes data. The proxy uses them to find the
    /// calls to lose.
    fn call(&self) -> &'static [u8];

    /// Returns the TOML configuration of a queue that connects to this port.
    fn config(&self, port: u16) -> String;

    /// Returns whether the data of the server survives SIGKILL. A server that does not persist its
    /// data is frozen instead of killed.
    fn outlives_kill(&self) -> bool {
        true
    }

    /// Returns the server.
    fn server(&mut self) -> &mut PrivateServer;

    /// Starts the server with its existing data and waits until it is ready.
    async fn resume(&mut self);

    /// Returns the port that leads to the primary.
    fn port(&mut self) -> u16 {
        self.server().port()
    }

    /// Makes the primary silent, and returns when its replica has taken over.
    async fn fail_over(&mut self) -> Result<(), BoxError> {
        Err("the backend has no replica".into())
    }
}

/// Starts a backend with an empty store.
///
/// # Errors
/// When the name is unknown, or the path of the server's program is not set.
pub async fn start(name: &str) -> Result<Box<dyn Backend>, String> {
    Ok(match name {
        "redis" => Box::new(redis::Redis::start().await),
        "postgres" => Box::new(postgres::Postgres::start().await?),
        "sqlite" => Box::new(sqlite::Sqlite::start().await),
        "mysql" => Box::new(mysql::Mysql::mariadb().await),
        "mysql9" => Box::new(mysql::Mysql::mysql9().await?),
        "sqs" => Box::new(sqs::Sqs::start(false).await?),
        "sqs-fifo" => Box::new(sqs::Sqs::start(true).await?),
        _ => {
            let names = NAMES.join("`, `");
            return Err(format!(
                "unknown driver `{name}`, expected one of `{names}`"
            ));
        }
    })
}

/// Starts a backend that can fail over.
///
/// # Errors
/// When there is no such backend, or it does not start.
pub async fn start_replicated(name: &str, seed: u64) -> Result<Box<dyn Backend>, BoxError> {
    Ok(match name {
        "redis" => Box::new(redis_cluster::RedisCluster::start(seed).await?),
        "postgres" => Box::new(postgres_standby::PostgresStandby::start().await?),
        _ => return Err(format!("expected `redis` or `postgres`, got `{name}`").into()),
    })
}

/// Replaces the short timeouts in the configuration of a backend with another one, or with the defaults.
pub(crate) fn with_timeouts(config: &str, timeout: Option<Duration>) -> String {
    let line = |line: &str| match line.split_once("_timeout = ") {
        Some((name, _)) => timeout.map(|timeout| format!("{name}_timeout = \"{timeout:?}\"\n")),
        None => Some(format!("{line}\n")),
    };
    config.lines().filter_map(line).collect()
}

async fn until(
    what: &str,
    is_so: impl AsyncFn() -> Result<bool, BoxError>,
) -> Result<(), BoxError> {
    let began = Instant::now();
    loop {
        match is_so().await {
            Ok(true) => return Ok(()),
            last if began.elapsed() > PATIENCE => {
                return Err(format!("timed out waiting for {what}: {last:?}").into());
            }
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn until_it_serves(server: &mut PrivateServer, config: &str) {
    let config = Config::from_toml(&with_timeouts(config, None))
        .expect("the configuration of a backend is valid");
    let serves = || async { Queue::connect(&config).await.is_ok() };
    server.until(PATIENCE, serves).await;
}
