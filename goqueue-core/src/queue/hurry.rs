//! Retries a failed job at once when a new one with `unique_until_started` comes to wait behind it.
//!
//! The new job stands for a change, which may be the correction that the failed one needs. Its next
//! retry could be hours away. The failed job has given up its unique key, so its worker leaves a
//! record by which producers find it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::Queue;
use crate::{
    driver::{NewJob, RecordKey},
    error::Result,
    job::{JobId, QueueName, hash_key_in},
    store::{Labels, OnMove, Owner, RecordKind, Store, Write, decode, millis},
};

/// The pauses, in seconds, after which to check whether a transaction has committed.
const UNTIL_COMMIT: [u64; 4] = [1, 2, 4, 8];

/// The [`Failed`] job of a unique key, until its retry is due.
pub(crate) const FAILED: RecordKind = RecordKind {
    name: "failedkey",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

#[derive(Serialize, Deserialize)]
struct Failed {
    job: JobId,
    /// From when on a duplicate may bring the retry forward, in milliseconds since the Unix epoch. If
    /// each could, a row that keeps changing would spend all attempts of its job at once.
    again_at: u64,
}

fn failed_key(queue: &QueueName, unique_key: &str) -> RecordKey {
    FAILED.key(format!("{:032x}", hash_key_in(queue, unique_key)))
}

/// Returns the write for a job that has failed, and is retried after `delay`.
pub(crate) fn note_failure(
    queue: &QueueName,
    unique_key: &str,
    job: JobId,
    delay: Duration,
    now: u64,
) -> Write {
    let again_at = now.saturating_add(millis(delay / 8));
    Write::set(failed_key(queue, unique_key), &Failed { job, again_at }).expires_in(delay)
}

/// A new job with `unique_until_started`.
pub(crate) struct Change {
    queue: QueueName,
    key: RecordKey,
    id: JobId,
}

impl Change {
    pub(crate) fn of(job: &NewJob) -> Option<Self> {
        let unique = job
            .unique
            .as_ref()
            .filter(|_| job.is_unique_until_started())?;
        Some(Self {
            queue: job.queue.clone(),
            key: failed_key(&job.queue, &unique.key),
            id: job.id,
        })
    }
}

impl Queue {
    /// Retries the jobs before these changes, in the background. Each change comes with the job that
    /// waits for it: its own, or the one whose duplicate it is.
    pub(crate) fn hurry_retries(&self, changes: Vec<(Change, JobId)>, is_in_transaction: bool) {
        if changes.is_empty() {
            return;
        }

        let queue = self.clone();
        self.spawn_call(Box::pin(async move {
            if let Some(store) = queue.optional_store()
                && let Err(error) = queue.hurry(store, &changes, is_in_transaction).await
            {
                tracing::debug!(%error, "failed to retry a job before a new one; it waits for its own retry");
            }
        }));
    }

    async fn hurry(
        &self,
        store: Store<'_>,
        changes: &[(Change, JobId)],
        is_in_transaction: bool,
    ) -> Result<()> {
        let keys = changes.iter().map(|(change, _)| change.key.clone());
        let records = store.read_all_shared(keys.collect()).await?;

        let mut failed = Vec::new();
        for ((change, waiting), record) in changes.iter().zip(records) {
            let found = decode::<Failed>(&change.key, record.as_ref())?;
            let found =
                found.filter(|found| change.id == *waiting || found.again_at <= self.now_millis());
            failed.extend(found.map(|found| (change.queue.as_str(), found.job, *waiting)));
        }

        // Before the commit, the retry would not see the change.
        if is_in_transaction && let Some(&(name, _, waiting)) = failed.last() {
            for seconds in UNTIL_COMMIT {
                sleep(Duration::from_secs(seconds)).await;
                if self.job(name, waiting).info().await?.is_some() {
                    break;
                }
            }
        }

        for (name, id, _) in failed {
            let job = self.job(name, id);
            let info = job.info().await?;
            if info.is_some_and(|job| job.waits_for_retry()) {
                job.retry_early().await?;
            }
        }
        Ok(())
    }
}
