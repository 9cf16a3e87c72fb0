//! A program that stores data, and later checks it. It is also compiled with every release, so it uses
//! only their API.

#[cfg(feature = "batches")]
pub mod features;
mod jobs;
mod log;
#[cfg(feature = "batches")]
pub mod mixed;
#[cfg(feature = "state")]
mod state;
#[cfg(feature = "batches")]
pub mod task;
#[cfg(feature = "batches")]
pub mod waits;

use std::time::Duration;

use goqueue::{BoxError, Config, Queue};

/// The result of a step.
pub type Result<T = ()> = std::result::Result<T, BoxError>;

/// Longer than the fixtures, which contain absolute times, will be in use.
const DECADES: Duration = Duration::from_secs(30 * 365 * 86_400);
/// How long to wait for something that must happen.
const PATIENCE: Duration = Duration::from_secs(120);

/// Adds timeouts that a slow machine does not reach.
///
/// # Errors
/// If the settings are invalid.
pub fn config(settings: &str) -> Result<Config> {
    let common = "enqueue_timeout = '2m'\nworker.lease = '10m'";
    Ok(Config::from_toml(&format!("{common}\n{settings}"))?)
}

/// Stores jobs, state records and messages in an empty backend.
///
/// # Errors
/// If a call fails.
pub async fn write(settings: &str) -> Result {
    let config = config(settings)?;
    let queue = Queue::connect(&config).await?;
    jobs::write(&queue).await?;
    #[cfg(feature = "state")]
    if queue.state_store().is_some() {
        state::write(&queue).await?;
    }
    if queue.capabilities().driver == "mysql" {
        log::write(&config).await?;
    }
    Ok(queue.close().await?)
}

/// Runs what [`write()`] has stored. `has_state` tells whether the writer knew state records.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, runs twice or runs out of order.
pub async fn read(settings: &str, has_state: bool) -> Result {
    let config = config(settings)?;
    let queue = Queue::connect(&config).await?;
    jobs::read(&queue).await?;
    #[cfg(feature = "state")]
    if has_state && queue.state_store().is_some() {
        state::read(&queue).await?;
    }
    if queue.capabilities().driver == "mysql" {
        log::read(&config).await?;
    }
    Ok(queue.close().await?)
}
