//! Stores the errors of a worker's jobs in the background. No job waits for it.

use std::{collections::BTreeMap, iter, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::{Attempts, FailedAttempt, key};
use crate::{
    driver::{Record, Verdict},
    error::Result,
    job::JobId,
    queue::Queue,
    store::{Versioned, Write},
    worker::{
        Mode, Run, Shared,
        hooks::{AtEnd, Background},
    },
};

/// How long errors are kept after their job is due. A job may vanish without a worker seeing it.
const KEEP: Duration = Duration::from_secs(7 * 24 * 3600);
/// The longest expiry, which every store accepts.
const LONGEST: Duration = Duration::from_secs(400 * 24 * 3600);
/// The number of jobs whose changes may wait. Further ones are dropped.
const MAX_PENDING: usize = 4_096;
/// The number of records that a worker creates in one period, so that an outage cannot fill the
/// store.
const MAX_NEW: u32 = 1_000;
const PERIOD: Duration = Duration::from_secs(3600);
/// The number of jobs per call.
const CHUNK: usize = 256;

#[derive(Debug)]
pub(crate) struct AttemptWriter {
    queue: Queue,
    pending: Mutex<Pending>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    changes: BTreeMap<JobId, Change>,
    period_began: Option<Instant>,
    created: u32,
}

impl Pending {
    /// Counts a new record. Returns false if there were too many.
    fn may_create(&mut self) -> bool {
        if self.period_began.is_none_or(|at| at.elapsed() >= PERIOD) {
            (self.period_began, self.created) = (Some(Instant::now()), 0);
        }

        self.created = self.created.saturating_add(1);
        self.created <= MAX_NEW
    }
}

#[derive(Debug, Default)]
struct Change {
    new: Attempts,
    /// How long the record is kept. Zero deletes it.
    keep: Duration,
    tags: Vec<String>,
}

impl AtEnd for AttemptWriter {
    /// Does nothing for a job that ends with its first attempt.
    fn ended(&self, run: &Run) {
        let running = &run.running;
        let decision = &run.decision;
        let (failed, keep) = match &decision.verdict {
            // This is a surplus copy of the job. The errors belong to the copy that runs.
            _ if run.is_surplus() => return,
            Verdict::Retry { delay, error } => (
                Some(FailedAttempt::new(running.attempt(), error)),
                delay.saturating_add(KEEP),
            ),
            Verdict::Release { delay } if running.run_number() > 1 && !delay.is_zero() => {
                (None, delay.saturating_add(KEEP))
            }
            _ if running.run_number() <= 1 || !decision.outcome.is_final() => return,
            Verdict::Dead { .. } => (None, self.queue.config().dead_letter.retention),
            _ => {
                let envelope = running.envelope().ok();
                (
                    None,
                    envelope.and_then(|job| job.tracked_for).unwrap_or_default(),
                )
            }
        };

        let id = running.lease().id;
        let failed = self.queue.codecs().conceal(failed);
        let mut pending = self.pending.lock();
        let is_full = pending.changes.len() >= MAX_PENDING && !pending.changes.contains_key(&id);
        if is_full || self.queue.state_store().is_none() {
            return;
        }

        let change = pending.changes.entry(id).or_default();
        change.new.add(failed);
        change.keep = keep.min(LONGEST);
        change.tags = running
            .envelope()
            .map(|job| job.tags.clone())
            .unwrap_or_default();

        self.added.notify_one();
    }
}

impl Background for AttemptWriter {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                while let Some(chunk) = self.next_chunk() {
                    let write = self
                        .queue
                        .within_deadline("store errors", self.write(chunk));
                    if let Err(error) = write.await {
                        tracing::debug!(%error, "failed to store the errors of attempts");
                    }
                }

                tokio::select! {
                    biased;
                    () = self.added.notified() => {}
                    () = shared.settled() => return,
                }
            }
        })
    }
}

impl AttemptWriter {
    pub(crate) fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            pending: Mutex::default(),
            added: Notify::new(),
        }
    }

    fn next_chunk(&self) -> Option<Vec<(JobId, Change)>> {
        let mut pending = self.pending.lock();
        let chunk = Vec::from_iter(iter::from_fn(|| pending.changes.pop_first()).take(CHUNK));
        (!chunk.is_empty()).then_some(chunk)
    }

    async fn write(&self, mut changes: Vec<(JobId, Change)>) -> Result<()> {
        let write = |(id, change): &(JobId, Change), stored: Option<&Record>| {
            let write = change.write(*id, stored);
            Ok(write.filter(|_| stored.is_some() || self.pending.lock().may_create()))
        };

        let store = self.queue.store("errors of attempts")?;
        store
            .update_all(&mut changes, |(id, _)| key(*id), write)
            .await
    }
}

impl Queue {
    /// Keeps the errors of jobs that still wait, as if they had become due now.
    pub(crate) async fn keep_errors(&self, jobs: &[JobId]) -> Result<()> {
        let Some(store) = self.optional_store() else {
            return Ok(());
        };

        let keys: Vec<_> = jobs.iter().copied().map(key).collect();
        store.patient().renew(&keys, KEEP).await
    }
}

impl Change {
    /// Returns `None` if there is nothing to write, or the stored record cannot be read.
    fn write(&self, id: JobId, stored: Option<&Record>) -> Option<Write> {
        let key = key(id);
        let is_kept = !self.keep.is_zero();
        let mut all = match stored {
            Some(record) => Versioned::decode(&key, record).ok()?.value,
            None if is_kept && !self.new.errors.is_empty() => Attempts::default(),
            None => return None,
        };
        all.add(self.new.errors.iter().cloned());

        Some(if is_kept {
            Write::replace(key, stored, &all)
                .tagged(&self.tags)
                .expires_in(self.keep)
        } else {
            Write::delete_if(key, stored?.version)
        })
    }
}
