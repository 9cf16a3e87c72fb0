//! Records the end of members and packed jobs that are removed from their queue, which no worker
//! sees.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use serde::{Deserialize, Serialize};

use crate::{
    batch::{
        BatchId, BatchStart,
        records::{kinds::TIMER, ledger::Ledger, marks::Mark},
        running::{
            advance::{End, NO_REPAIR, REPAIR},
            member::AT_ONCE,
        },
    },
    driver::PageRequest,
    ending::{Cause, Ends, OnEnd, Ties},
    error::Result,
    job::{
        Envelope, JobId, QueueName,
        membership::{CALLBACKS, Membership, Role},
    },
    queue::Queue,
    store::Store,
};

pub(crate) struct RemovedMembers;

impl OnEnd for RemovedMembers {
    fn wants(&self, _: &Queue, job: &Ties) -> bool {
        job.batch.is_some() || job.packed.is_some()
    }

    fn stops<'a>(
        &'a self,
        queue: &'a Queue,
        ends: &'a Ends,
        job: &'a Ties,
    ) -> Option<BoxFuture<'a, Result<bool>>> {
        let batch = job.packed.filter(|_| ends.cause != Cause::Duplicate)?;
        let packed = job.job.as_deref()?;
        packed.ordering_key.as_ref()?;

        // Its removal would start the next work with that key beside a handler that is still
        // stopping. The end of the cancelled batch removes it instead (`wake.rs`).
        Some(Box::pin(async move {
            let ledger = Ledger::new(queue, batch);
            let is_running = ledger.has_running_job().await?;
            if is_running {
                ledger
                    .cancel_packed(Some(packed), &ends.queue, ends.cause)
                    .await?;
            }
            Ok(is_running)
        }))
    }

    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // A caller that was lost may not have pushed the job that was to do the work.
            let mark = match (ends.cause, ends.is_certain) {
                (Cause::Duplicate, true) => Mark::Void,
                _ => Mark::Cancelled,
            };
            if mark != Mark::Void {
                // A duplicate has left its work to another job, so it has nothing to cancel.
                cancel_batches(queue, &ends.queue, ends.live(), ends.cause).await?;
            }
            record(queue, ends.live(), mark, !ends.is_certain).await
        })
    }
}

/// Cancels the batches of the packed jobs among those that were removed from the queue `name`.
async fn cancel_batches(
    queue: &Queue,
    name: &QueueName,
    jobs: &[Ties],
    cause: Cause,
) -> Result<()> {
    let packed = Vec::from_iter(jobs.iter().filter_map(|job| Some((job, packed_id(job)?))));

    // A purge is how an operator makes room, so it must not create a batch for each job.
    let is_full = cause == Cause::Purged
        && !packed.is_empty()
        && (queue.check_room(std::slice::from_ref(name)).await)
            .is_err_and(|error| error.is_backend_full());

    let cancel = async |(job, id): (&Ties, BatchId)| {
        let job = job.job.as_deref().filter(|_| !is_full);
        Ledger::new(queue, id).cancel_packed(job, name, cause).await
    };
    let calls = Vec::from_iter(packed.into_iter().map(cancel));
    stream::iter(calls).buffered(AT_ONCE).try_collect().await
}

/// Gives the jobs that were removed this mark in their batches, and then deletes the payloads of the
/// callbacks among them. A workflow keeps its payloads for a rerun.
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
                &Vec::from_iter(jobs.iter().map(|(_, of)| End::of(of, mark))),
                repairs,
            )
            .await?;

        let payloads = jobs.iter().filter_map(|(_, of)| match of.role {
            Role::Dependent(at @ ..CALLBACKS) if !batch.is_of_workflow() => {
                Some(ledger.job_key(at))
            }
            _ => None,
        });
        ledger
            .delete_documents(&Vec::from_iter(BTreeSet::from_iter(payloads)))
            .await?;
    }

    Ok(())
}

/// Returns the batch that a packed job stands for. A stored intention may have only the job's
/// role.
fn packed_id(job: &Ties) -> Option<BatchId> {
    let start = job.batch.as_ref().filter(|of| of.role == Role::Start);
    job.packed.or(start.map(|of| of.id))
}

pub(crate) fn member_in(body: &[u8]) -> Option<Membership> {
    Envelope::decode(body).ok()?.batch.map(|of| *of)
}

/// Records the end of a cancelled job that a move leaves out, if it belongs to a batch.
pub(crate) async fn dropped(queue: &Queue, body: &[u8]) -> Result<()> {
    let Ok(job) = Envelope::decode(body) else {
        return Ok(());
    };

    let name = job.queue.clone();
    let jobs = [Ties::of(job)];
    cancel_batches(queue, &name, &jobs, Cause::Cancelled).await?;
    record(queue, &jobs, Mark::Cancelled, NO_REPAIR).await
}

/// Returns whether any batch or workflow is kept. Each has a timer.
pub(crate) async fn has_batches(store: Store<'_>) -> Result<bool> {
    let timers = store.list(TIMER, PageRequest::first(1)).await?;
    Ok(!timers.items.is_empty() || timers.next.is_some())
}

/// The jobs that a caller was about to remove. Only stored timers have them: `ending/` now keeps
/// such intentions.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Removing {
    queue: QueueName,
    jobs: Vec<(Role, JobId)>,
}

impl Ledger {
    /// Cancels this batch, since its packed job is cancelled. `packed` is that job, unless the
    /// process that removed it from `queue` was lost.
    pub(crate) async fn cancel_packed(
        &self,
        packed: Option<&Envelope>,
        queue: &QueueName,
        cause: Cause,
    ) -> Result<()> {
        if let Some(head) = self.head().await? {
            // The job that replaces this one may have the same key, and would join this batch.
            if cause == Cause::Replaced
                && let Some(removal) = self.key_removal(&head).await?
            {
                self.store()?.write_one(removal).await?;
            }

            // The job may be gone because its batch was cancelled before. The batch is then only
            // cancelled again if its unpacking was interrupted, which no one completes now that the job is gone.
            if head.can_be_cancelled() && (head.cancelled_at.is_none() || !head.is_sealed) {
                if cause != Cause::Replaced {
                    self.finish_claim(&head).await?;
                }
                self.cancel().await?;
            } else if head.dependents.0.contains(&Mark::Released) {
                // The next delivery would have pushed the callbacks that a lost worker has left.
                self.take_over_soon().await?;
            }
            return Ok(());
        }

        let Some(start) = packed.and_then(|job| BatchStart::of(job, queue).ok()) else {
            return Ok(());
        };
        if cause == Cause::Purged && !start.has_on_end() {
            return Ok(());
        }
        // Such a job only repeats the call that has created the other batch, which goes on.
        if let Some(key) = start.key()
            && self.is_key_taken(start.kind(), key).await?
        {
            return Ok(());
        }
        Box::pin(start.unpack_cancelled(self)).await
    }

    /// Records the jobs of `removing` as cancelled if they are in no queue. A job that has ended in
    /// another way keeps its mark.
    pub(crate) async fn record_removal(&self, removing: &Removing) -> Result<()> {
        let mut ends = Vec::new();
        for (role, id) in &removing.jobs {
            if self.look_up(&removing.queue, *id).await?.is_none() {
                ends.push(End::new(*role, Mark::Cancelled));
            }
        }

        self.record(&ends, REPAIR).await
    }
}
