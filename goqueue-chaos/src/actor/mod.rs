//! The producer and worker processes of a run.

mod planted;
mod producer;
mod transaction;
mod worker;

use std::{path::PathBuf, time::Duration};

use goqueue::{BoxError, Config, Queue, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio_util::sync::CancellationToken;

use crate::{batches, ledger::Ledger, limits, scenario::Scenario};

pub use planted::Planted;
pub(crate) use worker::{steady, with_batches};

/// The shortest lease.
pub const LEASE: Duration = Duration::from_secs(2);

/// The configuration of an actor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    /// Whether it is a producer or a worker.
    pub role: Role,
    /// Its name, unique within the run.
    pub name: String,
    /// The configuration of its queue, as TOML.
    pub config: String,
    /// The folder of the ledgers.
    pub folder: PathBuf,
    /// The seed of its random choices.
    pub seed: u64,
    /// The factor for its pauses, compared to a short run.
    pub pace: u32,
    /// The kind of faults of the run.
    pub scenario: Scenario,
    /// A fault of the driver that the checker must detect.
    pub planted: Option<Planted>,
}

/// The role of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Enqueues jobs.
    Producer,
    /// Runs jobs.
    Worker,
}

/// Runs an actor until `stop` is cancelled.
///
/// # Errors
/// When the ledger cannot be opened, or a worker stops with an error that is not transient.
pub async fn play(part: Part, stop: CancellationToken) -> Result<(), BoxError> {
    let ledger = Ledger::open(&part.folder, &part.name)?;
    let queue = tokio::select! {
        queue = part.queue() => queue?,
        () = stop.cancelled() => return Ok(()),
    };
    let has_batches =
        part.scenario == Scenario::Mixed && part.planted.is_none() && queue.state_store().is_some();
    match part.role {
        Role::Producer => tokio::select! {
            () = producer::produce(&part, &queue, &ledger, &stop) => {}
            () = batches::produce(&part.name, part.pace, &queue, &ledger), if has_batches => {}
            () = limits::produce(part.pace, &queue), if has_batches => {}
        },
        Role::Worker => worker::work(&part, &queue, &ledger, &stop).await?,
    }
    Ok(())
}

impl Part {
    /// Connects to the backend, and retries until it is reachable.
    async fn queue(&self) -> Result<Queue> {
        let config = Config::from_toml(&self.config)?;
        loop {
            match Queue::connect(&config).await {
                Ok(queue) => {
                    return Ok(match self.planted {
                        Some(fault) => fault.in_front_of(&queue),
                        None => queue,
                    });
                }
                Err(error) if error.is_transient() => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns a token that is cancelled by a line on standard input or by its end, which also occurs when
/// the run itself is killed.
#[must_use]
pub fn end_of_input() -> CancellationToken {
    let stop = CancellationToken::new();
    let ended = stop.clone();
    tokio::spawn(async move {
        let _ = BufReader::new(stdin()).lines().next_line().await;
        ended.cancel();
    });
    stop
}
