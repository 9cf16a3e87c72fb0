//! Counts the runs of a worker by outcome, and reports its load.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{
    latency::{Latency, LatencyCell},
    load::LoadCell,
};
use crate::{telemetry::JobOutcome, worker::Shared};

/// The [`saturation`](WorkerStats::saturation) at which a worker counts as overloaded.
pub const OVERLOADED: f64 = 0.9;

/// Statistics of a worker: runs since its start by outcome, and the current load.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct WorkerStats {
    /// Jobs that are running or not settled yet.
    pub in_flight: u64,
    /// Runs that succeeded.
    pub succeeded: u64,
    /// Runs that failed and are retried.
    pub retried: u64,
    /// Runs that snoozed their job.
    pub snoozed: u64,
    /// Runs that discarded their job.
    pub discarded: u64,
    /// Jobs that were cancelled, before or while they ran.
    pub cancelled: u64,
    /// Runs whose job was dead-lettered.
    pub dead: u64,
    /// How often a job was put back into its queue without a result, for example because the worker
    /// has stopped, has no handler for it or is too old for it, its queue was paused, its group has
    /// used up its rate, or the worker was running another job alone.
    pub released: u64,
    /// Runs whose result was not recorded because the lease was lost.
    pub lease_lost: u64,
    /// The latency of reserving jobs; `None` until measured. Only full reservations of at least two
    /// jobs are measured, since others may have waited for a job.
    pub reserve_latency: Option<Latency>,
    /// The latency of settling jobs; `None` until measured.
    pub settle_latency: Option<Latency>,
    /// The share of time, 0 to 1, in which the worker was fully loaded: all slots were taken, or it
    /// was fetching from a backlog (full reservations of at least two jobs). Averaged over about
    /// the last ten seconds.
    pub saturation: f64,
}

impl WorkerStats {
    /// Returns the number of settled runs, successful or failed.
    #[must_use]
    pub fn finished(&self) -> u64 {
        self.succeeded + self.retried + self.snoozed + self.discarded + self.cancelled + self.dead
    }

    /// Returns the number of failed runs, retried or not.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.retried + self.dead
    }

    /// Returns whether the worker is overloaded: its [`saturation`](Self::saturation) is at least
    /// [`OVERLOADED`]. An idle worker reaches that after 23 seconds without a free slot. Add slots
    /// or workers, or speed up the handlers.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.saturation >= OVERLOADED
    }
}

impl Shared {
    pub(crate) fn is_overloaded(&self) -> bool {
        self.stats.load.share() >= OVERLOADED
    }
}

#[derive(Debug)]
pub(crate) struct StatsCell {
    succeeded: AtomicU64,
    retried: AtomicU64,
    snoozed: AtomicU64,
    discarded: AtomicU64,
    cancelled: AtomicU64,
    dead: AtomicU64,
    released: AtomicU64,
    lease_lost: AtomicU64,
    pub(crate) reserve: LatencyCell,
    pub(crate) settle: LatencyCell,
    pub(crate) load: LoadCell,
}

impl StatsCell {
    pub(crate) fn new() -> Self {
        Self {
            succeeded: AtomicU64::default(),
            retried: AtomicU64::default(),
            snoozed: AtomicU64::default(),
            discarded: AtomicU64::default(),
            cancelled: AtomicU64::default(),
            dead: AtomicU64::default(),
            released: AtomicU64::default(),
            lease_lost: AtomicU64::default(),
            reserve: LatencyCell::default(),
            settle: LatencyCell::default(),
            load: LoadCell::new(),
        }
    }

    pub(crate) fn count(&self, outcome: JobOutcome) {
        let counter = match outcome {
            JobOutcome::Succeeded => &self.succeeded,
            JobOutcome::Retried(_) => &self.retried,
            JobOutcome::Snoozed(_) => &self.snoozed,
            JobOutcome::Discarded => &self.discarded,
            JobOutcome::Cancelled => &self.cancelled,
            JobOutcome::Dead(_) => &self.dead,
            JobOutcome::Released => &self.released,
            JobOutcome::LeaseLost => &self.lease_lost,
        };

        counter.fetch_add(1, Relaxed);
    }

    pub(crate) fn read(&self, in_flight: u64) -> WorkerStats {
        WorkerStats {
            in_flight,
            succeeded: self.succeeded.load(Relaxed),
            retried: self.retried.load(Relaxed),
            snoozed: self.snoozed.load(Relaxed),
            discarded: self.discarded.load(Relaxed),
            cancelled: self.cancelled.load(Relaxed),
            dead: self.dead.load(Relaxed),
            released: self.released.load(Relaxed),
            lease_lost: self.lease_lost.load(Relaxed),
            reserve_latency: self.reserve.read(),
            settle_latency: self.settle.read(),
            saturation: self.load.share(),
        }
    }
}
