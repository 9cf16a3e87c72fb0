//! Records the end of members that are removed from their queue, which no worker sees.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{
    batch::{
        BatchId,
        records::{kinds::TIMER, ledger::Ledger, marks::Mark},
        running::advance::{NO_REPAIR, REPAIR},
    },
    driver::PageRequest,
    ending::{Cause, Ends, OnEnd, Ties},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    queue::Queue,
    sorted::set_of,
    store::Store,
};

pub(crate) struct RemovedMembers;

impl OnEnd for RemovedMembers {
    fn wants(&self, _: &Queue, job: &Ties) -> bool {
        job.batch.is_some()
    }

    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // A caller that was lost may not have pushed the job that was to do the work.
            let mark = match (ends.cause, ends.is_certain) {
                (Cause::Duplicate, true) => Mark::Void,
                _ => Mark::Cancelled,
            };
            record(queue, ends.live(), mark, !ends.is_certain).await
        })
    }
}

/// Gives removed jobs this mark in their batches, and then deletes the payloads of the dependents
/// among them.
async fn record(queue: &Queue, jobs: &[Ties], mark: Mark, repairs: bool) -> Result<()> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for (job, of) in jobs
        .iter()
        .filter_map(|job| Some((job.id, job.batch.as_deref()?)))
    {
        batches.entry(of.id).or_default().push((job, of));
    }

    for (batch, mut jobs) in batches {
        let ledger = Ledger::new(queue, batch);
        let added = jobs
            .iter()
            .filter_map(|(job, of)| Some((of.copy.clone().filter(|copy| copy.is_added())?, *job)));
        // The removal of a surplus copy ends no member.
        let surplus = ledger
            .surplus_among(Vec::from_iter(added.filter(|_| mark != Mark::Void)))
            .await?;
        jobs.retain(|(job, _)| !surplus.contains(job));

        ledger
            .record(
                &Vec::from_iter(jobs.iter().map(|(_, of)| (of.role, mark))),
                repairs,
            )
            .await?;

        let payloads = jobs.iter().filter_map(|(_, of)| match of.role {
            Role::Dependent(at) => Some(ledger.job_key(at)),
            _ => None,
        });
        ledger
            .delete_documents(&Vec::from_iter(set_of(payloads)))
            .await?;
    }

    Ok(())
}

pub(crate) fn member_in(body: &[u8]) -> Option<(BatchId, Role)> {
    Envelope::decode(body)
        .ok()?
        .batch
        .map(|of| (of.id, of.role))
}

/// Records the end of a cancelled job that a move leaves out, if it belongs to a batch.
pub(crate) async fn dropped(queue: &Queue, body: &[u8]) -> Result<()> {
    let job = Vec::from_iter(Envelope::decode(body).map(Ties::of));
    record(queue, &job, Mark::Cancelled, NO_REPAIR).await
}

/// Returns whether any batch or workflow is kept. Each has a timer.
pub(crate) async fn has_batches(store: Store<'_>) -> Result<bool> {
    let timers = store.list(TIMER, PageRequest::first(1)).await?;
    Ok(!timers.items.is_empty() || timers.next.is_some())
}

/// The jobs that a program of an earlier release was about to remove, in a timer of their batch.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Removing {
    queue: QueueName,
    jobs: Vec<(Role, JobId)>,
}

impl Ledger {
    /// Records the jobs of `removing` as cancelled if they are in no queue. A job that has ended in
    /// another way keeps its mark.
    pub(crate) async fn record_removal(&self, removing: &Removing) -> Result<()> {
        let mut ends = Vec::new();
        for (role, id) in &removing.jobs {
            if self.look_up(&removing.queue, *id).await?.is_none() {
                ends.push((*role, Mark::Cancelled));
            }
        }

        self.record(&ends, REPAIR).await
    }
}
