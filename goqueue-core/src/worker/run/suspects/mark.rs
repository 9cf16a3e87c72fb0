//! The record that a suspect leaves behind if its worker is lost while it runs alone.

use std::time::Duration;

use crate::{
    context::RunningJob,
    driver::{Record, RecordKey, WriteCondition},
    error::Result,
    store::{Labels, OnMove, Owner, RecordKind, Write},
    worker::Shared,
};

/// How long a mark is kept. If no worker gets the job by then, it runs alone once more.
pub(super) const KEPT: Duration = Duration::from_secs(14 * 24 * 3600);

pub(crate) const SUSPECT: RecordKind = RecordKind {
    name: "suspect",
    owner: Owner::Job,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// Returns whether a worker was lost while it ran only this job.
///
/// This is assumed in three cases: without a state store; with a limit of 1, which allows no second
/// run; and on a backend that counts snoozes as deliveries, where the limit has to end those too.
pub(super) async fn was_left(shared: &Shared, job: &RunningJob) -> Result<bool> {
    let can = shared.queue.capabilities();
    let limits_snoozes = !can.lost_deliveries && !can.release_without_attempt;

    match shared.queue.optional_store() {
        Some(store) if shared.settings.max_lost_workers > 1 && !limits_snoozes => {
            Ok(store.read_one(&key(job)).await?.is_some())
        }
        _ => Ok(true),
    }
}

pub(super) async fn set(shared: &Shared, job: &RunningJob) -> Result<()> {
    let written = write(shared, job, Some(Record::new(b"{}".to_vec()))).await;
    if written.is_err() {
        // The write may have taken effect.
        remove(shared, job).await;
    }
    written
}

/// Returns whether the mark is gone.
pub(super) async fn remove(shared: &Shared, job: &RunningJob) -> bool {
    let removed = write(shared, job, None).await;
    if let Err(error) = &removed {
        tracing::warn!(%error, job = %job.lease().id, "failed to record the end of an isolated run");
    }
    removed.is_ok()
}

async fn write(shared: &Shared, job: &RunningJob, record: Option<Record>) -> Result<()> {
    let Some(store) = shared.queue.optional_store() else {
        return Ok(());
    };

    let expiry = record.as_ref().map(|_| KEPT);
    let write = Write::raw(key(job), WriteCondition::Always, record);
    store.write_one(write.expires_in(expiry)).await.map(drop)
}

fn key(job: &RunningJob) -> RecordKey {
    SUSPECT.key(job.lease().id.to_string())
}
