//! Keeps deploys from making a suspect of a job whose thread cannot be stopped.
//!
//! A stopping worker does not release such a job, since its next run could begin beside the thread.
//! So the supervisor kills the worker, and the backend counts it as lost. Before that, the worker
//! records that the job's losses so far do not count.

use serde::{Deserialize, Serialize};

use super::mark::{KEPT, SUSPECT};
use crate::{context::RunningJob, driver::RecordKey, error::Result, store::Write, worker::Shared};

#[derive(Debug, Default, Serialize, Deserialize)]
struct Excused {
    /// How many of the job's lost workers do not count.
    lost: u32,
}

/// Records that this worker is about to be killed, and that the job is not the cause.
pub(in crate::worker::run) async fn excuse(shared: &Shared, job: &RunningJob) {
    let Some(store) = shared.queue.optional_store() else {
        return;
    };

    let excused = Excused {
        lost: job.lost() + 1,
    };
    let write = Write::set(key(job), &excused).expires_in(KEPT);
    if let Err(error) = store.write_one(write).await {
        tracing::warn!(%error, job = %job.lease().id, "failed to record the shutdown of a job");
    }
}

/// Returns how many workers were lost with a job since its last deploy.
pub(super) async fn lost_since(shared: &Shared, job: &RunningJob) -> Result<u32> {
    // A limit of 1 allows no second run, whatever the cause was.
    let may_be_excused = job.lost() > 0 && shared.settings.max_lost_workers > 1;
    let Some(store) = shared.queue.optional_store().filter(|_| may_be_excused) else {
        return Ok(job.lost());
    };

    let excused: Excused = store.get(&key(job)).await?.unwrap_or_default();
    // A dead letter that is retried starts again at zero, and may find an old record.
    Ok(job.lost().checked_sub(excused.lost).unwrap_or(job.lost()))
}

fn key(job: &RunningJob) -> RecordKey {
    SUSPECT.key(format!("{}/deploys", job.lease().id))
}
