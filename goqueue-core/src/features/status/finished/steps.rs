//! Reads the steps of jobs that end without a run of their handler.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;

use super::writer::PATIENCE;
use crate::{error::Result, job::JobId, queue::Queue, step::index, wait::summary::StepSummary};

const AT_ONCE: usize = 16;

/// Returns the steps of those jobs that have some. If the state store is unreachable, the jobs are
/// kept without their steps.
pub(super) async fn stored_steps(
    queue: &Queue,
    jobs: &[JobId],
) -> BTreeMap<JobId, Vec<StepSummary>> {
    let Some(store) = queue.optional_store().filter(|_| !jobs.is_empty()) else {
        return BTreeMap::new();
    };

    let read = async {
        let of_job = async |job| Result::<_>::Ok((job, queue.step_summaries(job).await?));
        let reads = Vec::from_iter(index::indexed(store, jobs).await?.into_iter().map(of_job));
        stream::iter(reads)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await
            .map(BTreeMap::from_iter)
    };

    let read = timeout(PATIENCE, read).await;
    read.ok().and_then(Result::ok).unwrap_or_default()
}
