//! Deletes old runs, in small steps.
//!
//! A worker does that whenever it has stored a step's worth of runs, so that deleting keeps up with
//! any load, and otherwise once a minute.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    driver::RunPosition, error::Result, queue::Queue, store::millis, system::now_millis,
    worker::Shared,
};

/// The most runs that one step deletes for their age, and for their number.
const STEP: usize = 500;
const INTERVAL: Duration = Duration::from_secs(60);
/// Stands for no `max_jobs`.
const UNLIMITED: u64 = 1 << 40;

#[derive(Debug)]
pub(super) struct Trimmer {
    keep: Duration,
    most: u64,
    /// The number of runs that this worker has stored since its last step.
    stored: AtomicU64,
    due: Notify,
}

impl Trimmer {
    pub(super) fn new(keep: Duration, most: Option<u64>) -> Self {
        Self {
            keep,
            most: most.unwrap_or(UNLIMITED).min(UNLIMITED),
            stored: AtomicU64::new(0),
            due: Notify::new(),
        }
    }

    pub(super) fn note_stored(&self, runs: u64) {
        if self.stored.fetch_add(runs, Relaxed) + runs >= (self.most / 10).min(STEP as u64) {
            self.due.notify_one();
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self, shared: &Shared) {
        loop {
            tokio::select! {
                biased;
                () = self.due.notified() => {}
                () = shared.rest(self.keep.clamp(Duration::from_secs(1), INTERVAL)) => {}
            }
            self.trim(&shared.patient).await;
        }
    }

    /// Deletes runs until none is too old, or another worker turns out to do the same.
    pub(super) async fn trim(&self, queue: &Queue) {
        loop {
            self.stored.store(0, Relaxed);
            match self.step(queue).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) if error.is_transient() => {
                    return tracing::debug!(%error, "failed to delete old finished jobs");
                }
                Err(error) => return tracing::warn!(%error, "failed to delete old finished jobs"),
            }
        }
    }

    /// Returns whether there is more to do.
    async fn step(&self, queue: &Queue) -> Result<bool> {
        const TRIM: &str = "delete finished jobs";

        let before = now_millis().saturating_sub(millis(self.keep));
        let store = queue.finished_store().await?;
        let find = store.old_runs(before.min(RunPosition::MAX), self.most, STEP);
        let mut old = queue.within_deadline(TRIM, find).await?;
        old.sort_unstable();
        old.dedup();

        if old.is_empty() {
            return Ok(false);
        }

        let deleted = queue.within_deadline(TRIM, store.delete_runs(&old)).await?;
        Ok(old.len() >= STEP && deleted > 0)
    }
}
