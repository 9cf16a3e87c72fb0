//! A program that stores data, and later checks it. It is also compiled with the last release, so it
//! uses only the API that both versions have.
//!
//! Each `read` also opens the fixtures of earlier releases, which cannot be recorded again. So what
//! a `write` stores must not change: new kinds of data get a new part.

mod callbacks;
mod cancelled_in;
mod changed_types;
mod consumed_log;
pub mod features;
mod jobs;
pub mod journals;
mod kept_log;
mod log;
pub mod mixed;
pub mod mixed_log;
pub(crate) mod mixed_packed;
pub(crate) mod mixed_repairs;
mod moved_and_extra;
pub mod owed;
mod owed_times;
pub mod packed;
pub mod repairs;
mod requeued_log;
pub mod restarts;
mod state;
pub mod stops;
pub mod suspended;
pub mod task;
pub mod waits;
pub mod wired;
mod wired_flows;

use std::time::Duration;

use goqueue::{BoxError, Config, JobError, Queue};
use tokio::time::{Instant, sleep};

/// The result of a step.
pub type Result<T = ()> = std::result::Result<T, BoxError>;

/// The result of a handler.
type Output<T> = std::result::Result<T, JobError>;

/// Longer than the fixtures, which contain absolute times, will be in use.
const DECADES: Duration = Duration::from_secs(30 * 365 * 86_400);
/// How long to wait for something that must happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Runs the step that the first argument names. This is the `main` of the release's program.
///
/// # Errors
/// If the step is unknown or fails.
pub async fn run(args: &[String]) -> Result {
    match Vec::from_iter(args.iter().map(String::as_str))[..] {
        ["write", part, settings] => write_part(part, settings).await,
        ["read", part, settings] => read_part(part, settings).await,
        ["serve", settings, ledger] => Box::pin(mixed::serve(settings, ledger.as_ref())).await,
        ["publish", settings, round] => mixed_log::publish(settings, round.parse()?, true).await,
        ["subscribe", settings, ledger] => {
            mixed_log::subscribe(settings, ledger.as_ref(), true, mixed::input_closed()).await
        }
        ["openapi"] => {
            println!("{}", openapi().await?);
            Ok(())
        }
        _ => Err(format!("unknown step {args:?}").into()),
    }
}

/// Stores a part of the scenario. The empty name stands for [`write()`].
///
/// # Errors
/// If the part is unknown, or a call fails.
pub async fn write_part(part: &str, settings: &str) -> Result {
    match part {
        "" => Box::pin(write(settings)).await,
        "features" => Box::pin(features::write(settings)).await,
        "journals" => Box::pin(journals::write(settings)).await,
        "owed" => Box::pin(owed::write(settings)).await,
        "packed" => Box::pin(packed::write(settings, true)).await,
        "repairs" => Box::pin(repairs::write(settings)).await,
        "restarts" => Box::pin(restarts::write(settings)).await,
        "stops" => Box::pin(stops::write(settings)).await,
        "suspended" => Box::pin(suspended::write(settings)).await,
        "waits" => Box::pin(waits::write(settings)).await,
        "wired" => Box::pin(wired::write(settings)).await,
        _ => Err(format!("unknown part `{part}`").into()),
    }
}

async fn read_part(part: &str, settings: &str) -> Result {
    match part {
        "" => Box::pin(read(settings, true)).await,
        "features" => Box::pin(features::read(settings)).await,
        "journals" => Box::pin(journals::read(settings)).await,
        "owed" => Box::pin(owed::read(settings)).await,
        "packed" => Box::pin(packed::read(settings)).await,
        "repairs" => Box::pin(repairs::read(settings)).await,
        "restarts" => Box::pin(restarts::read(settings)).await,
        "stops" => Box::pin(stops::read(settings)).await,
        "suspended" => Box::pin(suspended::read(settings)).await,
        "wired" => Box::pin(wired::read(settings)).await,
        _ => Err(format!("unknown part `{part}`").into()),
    }
}

/// Adds timeouts that a slow machine does not reach.
///
/// # Errors
/// If the settings are invalid.
pub fn config(settings: &str) -> Result<Config> {
    let common = "enqueue_timeout = '2m'\nworker.lease = '10m'";
    Ok(Config::from_toml(&format!("{common}\n{settings}"))?)
}

/// Polls until a condition is met.
pub(crate) async fn until<F: Future<Output = Result<bool>>>(
    what: &str,
    is_met: impl Fn() -> F,
) -> Result {
    let since = Instant::now();
    while !is_met().await? {
        if since.elapsed() > PATIENCE {
            return Err(format!("timed out waiting for {what}").into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Returns the description of the HTTP API.
///
/// # Errors
/// If the request fails.
pub async fn openapi() -> Result<String> {
    let api = goqueue::serve::Api::local(&Queue::connect(&config("driver = 'memory://'")?).await?);
    let request = axum::http::Request::get("/v1/openapi.json").body(String::new())?;
    let reply = tower::ServiceExt::oneshot(api, request).await?;
    let body = axum::body::to_bytes(reply.into_body(), usize::MAX).await?;
    Ok(String::from_utf8(body.into())?)
}

/// Stores jobs, state records and messages in an empty backend.
///
/// # Errors
/// If a call fails.
pub async fn write(settings: &str) -> Result {
    let config = config(settings)?;
    let queue = Queue::connect(&config).await?;
    jobs::write(&queue).await?;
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
    if has_state && queue.state_store().is_some() {
        state::read(&queue).await?;
    }
    if queue.capabilities().driver == "mysql" {
        log::read(&config).await?;
    }
    Ok(queue.close().await?)
}
