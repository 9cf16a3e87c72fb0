//! The parts of a backend's benchmark: a queue, its baseline, and its peers.

use goqueue::Queue;

use crate::{
    contest::{Field, Place},
    sample::{Failure, Sample},
};

/// A part of a backend's benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Enqueueing, draining and pick-up, compared with the baseline and other queues
    Rates,
    /// The latency from enqueue to handler
    Latency,
    /// The commands of an idle worker
    Idle,
    /// Jobs that fail once, then succeed
    FailOnce,
    /// Draining with a short and a long backlog (Redis)
    Backlog,
    /// Promoting many jobs that are due at the same time (Redis)
    Promotion,
    /// Draining while an old transaction is open (PostgreSQL)
    Snapshot,
    /// The memory of a pending job and of a draining worker
    Memory,
    /// Draining by number of processes, payload and backlog
    Plots,
}

/// Returns whether a part is selected by `only`. An empty list selects all parts.
pub(crate) fn is_in<P: Copy + PartialEq>(part: P, only: &[P]) -> bool {
    only.is_empty() || only.contains(&part)
}

/// The size of the measurements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    /// Jobs per measurement.
    pub(crate) jobs: usize,
    /// The size of a payload, in bytes of JSON.
    pub(crate) payload: usize,
    pub(crate) rounds: usize,
}

/// A private server with a queue and a baseline.
pub(crate) struct Backend<B> {
    pub(crate) url: String,
    pub(crate) queue: Queue,
    pub(crate) baseline: B,
    pub(crate) place: Place,
    pub(crate) field: Field,
}

/// A plain loop with the fewest statements that a queue with leases needs.
pub(crate) trait Baseline: Sync {
    /// Deletes all jobs, also those of goqueue.
    async fn empty(&self) -> Result<(), Failure>;
    async fn enqueue(&self, callers: usize, jobs: usize, payload: usize)
    -> Result<Sample, Failure>;
    /// Stores batches of 1,000.
    async fn bulk(&self, jobs: usize, payload: usize) -> Result<Sample, Failure>;
    /// Reserves batches with a lease and deletes them, until no jobs of the last bulk are left.
    async fn drain(&self) -> Result<Sample, Failure>;
}
