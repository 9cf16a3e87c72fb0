//! The servers of the backends. Each has a file here and a line in [`NAMES`] and [`start`].

mod mysql;
mod postgres;
mod postgres_standby;
mod redis;
mod redis_cluster;
mod sqlite;
mod sqs;

use std::{fmt, fs, io, time::Duration};

use async_trait::async_trait;
use goqueue::{BoxError, Config, Queue};
use goqueue_conformance::server::PrivateServer;
use goqueue_sim::Scenario;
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

    /// Sets the server up for a scenario.
    async fn prepare(&mut self, scenario: Scenario) -> Result<(), BoxError> {
        match scenario {
            Scenario::FullVolatile => self.evict_expiring_keys().await,
            Scenario::Password => {
                write_password(self.server(), 0)?;
                self.set_password(&password(0)).await
            }
            _ => Ok(()),
        }
    }

    /// Lets a full server evict keys that expire.
    async fn evict_expiring_keys(&mut self) -> Result<(), BoxError> {
        Err("the backend evicts nothing".into())
    }

    /// Lowers the memory limit below what the server uses, or removes it.
    async fn set_full(&mut self, _is_full: bool) -> Result<(), BoxError> {
        Err("the backend has no memory limit".into())
    }

    /// Creates the user `app` or changes its password, and closes its connections.
    async fn set_password(&mut self, _password: &str) -> Result<(), BoxError> {
        Err("the backend has no passwords".into())
    }

    /// As [`config`](Backend::config), for the user `app` with a password file.
    fn config_with_password(&mut self, port: u16) -> String {
        let config = self.config(port);
        let (start, rest) = config.split_once("://").unwrap_or_default();
        let place = rest.split_once('@').map_or(rest, |(_, place)| place);
        let file = self.server().dir().join(PASSWORD_FILE);
        // The table of the driver is the last one.
        format!(
            "{start}://app@{place}\npassword_file = '{}'",
            file.display()
        )
    }
}

const PASSWORD_FILE: &str = "password";

pub(crate) fn password(number: u32) -> String {
    format!("secret{number}")
}

pub(crate) fn write_password(server: &PrivateServer, number: u32) -> io::Result<()> {
    fs::write(server.dir().join(PASSWORD_FILE), password(number))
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

/// Replaces the short timeouts in the configuration of a backend with another one, or with the
/// defaults.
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
