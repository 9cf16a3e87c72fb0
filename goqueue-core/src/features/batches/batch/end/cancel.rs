//! Cancels a batch or workflow as a whole, and removes its jobs. `records/mod.rs` explains the
//! terms.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::BoxFuture;

use super::{
    find::{Found, SHORT_SEARCH, STEP, Search, Which},
    phase::KEEP_PENDING,
};
use crate::{
    batch::{
        BatchId,
        creation::definition::StoredJob,
        records::{
            head::{CALLBACKS, CANCEL_WAIT, Head, Kind},
            ledger::Ledger,
            marks::Mark,
        },
        running::{advance::NO_REPAIR, retry::by_queue},
    },
    driver::{JobState, Removal, Selection},
    ending::{self, Ends, Ties},
    error::Result,
    job::{JobId, QueueName, membership::Role},
    queue::Queue,
};

/// The longest time for which `cancel` removes jobs that have keys. Until they are gone, new jobs
/// with those keys are dropped.
const FREEING_KEYS: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Cause {
    /// A call of `cancel`.
    Request,
    /// A call of `withdraw`.
    FailedCreation,
    /// The workflow of this fan-out is cancelled. Timers do this too, and must not take long.
    Workflow,
}

impl Ledger {
    /// Cancels the batch unless all of its jobs have ended. Returns whether it is cancelled.
    pub(crate) async fn cancel(&self) -> Result<bool> {
        self.cancel_for(Cause::Request).await
    }

    /// Cancels the batch and its fan-outs, and leaves their jobs in the queues. Returns whether this
    /// call has cancelled it.
    pub(crate) async fn cancel_leaving_jobs(&self) -> Result<bool> {
        if self
            .head()
            .await?
            .is_none_or(|head| head.cancelled_at.is_some())
        {
            return Ok(false);
        }
        let head = self.cancel_only(Cause::Request).await?;
        let Some(head) = head.filter(|head| head.cancelled_at.is_some()) else {
            return Ok(false);
        };

        for fan in self.fans(&head) {
            fan.cancel_only(Cause::Workflow).await?;
        }
        Ok(true)
    }

    /// Cancels a batch whose creation has failed.
    pub(crate) async fn withdraw(&self) -> Result<()> {
        self.cancel_for(Cause::FailedCreation).await.map(drop)
    }

    /// Cancels the batch and its fan-outs. Returns whether it exists and is cancelled.
    ///
    /// If this caller is lost after the write of the head, the timer of `cancel_only` does the
    /// remaining steps.
    async fn cancel_for(&self, cause: Cause) -> Result<bool> {
        let Some(head) = self.cancel_only(cause).await? else {
            return Ok(false);
        };

        self.cancel_fans(&head).await?;
        self.end_first_jobs(&head, cause).await;
        Ok(head.cancelled_at.is_some())
    }

    /// Stores the cancellation in the head, and leaves the fan-outs and the queued jobs to the
    /// caller. Returns the new head, or `None` if the batch has none.
    async fn cancel_only(&self, cause: Cause) -> Result<Option<Head>> {
        let now = self.now().await?;
        // The timer is set first, so that workers finish what this caller begins.
        self.check_at(now + CANCEL_WAIT).await?;

        let cancel = |head: &mut Head| {
            if !matches!(cause, Cause::FailedCreation) {
                head.spared.clear();
            }
            if head.can_be_cancelled() {
                head.cancelled_at.get_or_insert(now);
            }
        };
        self.advance(NO_REPAIR, cancel).await
    }

    /// Cancels the batches of a cancelled workflow.
    pub(crate) async fn cancel_fans(&self, head: &Head) -> Result<()> {
        if head.cancelled_at.is_some() {
            for fan in self.fans(head) {
                if let Some(head) = fan.cancel_only(Cause::Workflow).await? {
                    fan.end_first_jobs(&head, Cause::Workflow).await;
                }
            }
        }
        Ok(())
    }

    /// Returns the fan-outs of this workflow that are running or have failed.
    pub(crate) fn fans(&self, head: &Head) -> Vec<Self> {
        let dependents = 0..head.dependents.0.len();
        let fanned_out = dependents.filter(|at| head.dependents.get(*at).has_fanned_out());
        fanned_out.map(|at| self.fan(at)).collect()
    }

    /// Ends the first jobs of a cancelled batch, and more if they may hold keys. A timer ends the
    /// others. Boxed, since their ends may cancel further batches.
    fn end_first_jobs<'a>(&'a self, head: &'a Head, cause: Cause) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (most, limit) = match (head.has_keys, cause) {
                (true, Cause::Request) => (usize::MAX, FREEING_KEYS),
                (true, _) => (usize::MAX, SHORT_SEARCH),
                (false, _) => (STEP, SHORT_SEARCH),
            };

            if let Err(error) = self.end_jobs(head, &mut Search::from(0, limit), most).await {
                tracing::debug!(%error, batch = %self.id, "failed to remove cancelled jobs; a worker does it");
            }
        })
    }

    /// Ends the jobs of a cancelled batch that no worker has, until it has found `most`. Returns
    /// how many it has removed.
    pub(crate) async fn end_jobs(
        &self,
        head: &Head,
        search: &mut Search,
        most: usize,
    ) -> Result<usize> {
        if head.cancelled_at.is_none() {
            return Ok(0);
        }

        self.end_unpushed(head).await?;

        let parent = self.workflow_of(head).await?;
        let is_cancelled = |job: &Found| {
            job.envelope.batch.as_ref().is_some_and(|of| {
                if of.id == self.id {
                    // The workflow may have been rerun since this head was read.
                    head.cancels(of.role) && of.run <= head.run
                } else {
                    parent.as_ref().is_some_and(|head| head.cancels(of.role))
                }
            })
        };

        let mut found = 0;
        let mut removed = 0;
        while found < most
            && let Some(mut jobs) = self.next_jobs(head, Which::Pending, search).await?
        {
            found += jobs.len();
            jobs.retain(is_cancelled);
            removed += self.end_waiting(jobs).await?;
        }

        Ok(removed)
    }

    /// Ends the jobs of a cancelled workflow that were never released. The head notes that last, so it is
    /// repeated after a crash.
    async fn end_unpushed(&self, head: &Head) -> Result<()> {
        if head.has_ended_unpushed {
            return Ok(());
        }

        let mut has_any = false;
        let unpushed = (CALLBACKS..head.dependents.0.len())
            .filter(|dependent| head.dependents.get(*dependent) == Mark::Unset);
        for keys in Vec::from_iter(unpushed.map(|dependent| self.job_key(dependent))).chunks(STEP) {
            let mut queues = BTreeMap::<_, Vec<_>>::new();
            for job in self
                .read_documents::<StoredJob>(keys)
                .await?
                .into_iter()
                .flatten()
            {
                let jobs = queues.entry(job.envelope.queue.clone()).or_default();
                // Without `batch`, no listener changes the job's mark. A cancelled workflow already
                // counts an unset mark as cancelled.
                jobs.push(Ties {
                    batch: None,
                    ..Ties::of(job.envelope)
                });
            }

            for (queue, jobs) in &queues {
                Ends::new(queue, ending::Cause::BatchCancelled, jobs.clone())
                    .tell(&self.queue)
                    .await?;
            }
            has_any |= !queues.is_empty();
        }

        if has_any {
            let note = |current: &mut Head| current.has_ended_unpushed |= current.run == head.run;
            self.update_head(note).await?;
        }
        Ok(())
    }

    /// Removes the jobs with these roles from their queues, and deletes their dead letters.
    pub(crate) async fn remove_jobs(&self, head: &Head, roles: Vec<Role>) -> Result<()> {
        for roles in roles.chunks(STEP).filter(|_| self.queue.can_look_up()) {
            let found = self.look_up_all(head, roles.to_vec()).await?;
            self.end_waiting(found).await?;
        }
        self.delete_letters(&self.letters_of(head, roles).await?)
            .await
    }

    pub(crate) async fn delete_letters(&self, letters: &[(QueueName, JobId)]) -> Result<()> {
        for (queue, ids) in by_queue(letters) {
            self.queue
                .inspect()?
                .delete_dead(queue, Selection::Ids(ids))
                .await?;
        }
        Ok(())
    }

    /// Ends those of these jobs that no worker has, and returns how many it has removed.
    async fn end_waiting(&self, jobs: Vec<Found>) -> Result<usize> {
        let mut queues = BTreeMap::<_, Vec<_>>::new();
        for job in jobs
            .into_iter()
            .filter(|job| job.info.state != JobState::Running)
        {
            let ties = Ties::of_listed(&job.info);
            queues.entry(job.queue).or_default().push(ties);
        }

        let mut removed = 0;
        for (queue, jobs) in queues {
            let removals = self
                .queue
                .end_jobs(&queue, jobs, ending::Cause::BatchCancelled);
            let is_removed = |one: &&Removal| matches!(one, Removal::Removed(_));
            removed += removals.await?.iter().filter(is_removed).count();
        }
        Ok(removed)
    }

    /// Removes those of these pushed dependents that were cancelled during their push, so that they
    /// free their keys.
    pub(crate) async fn remove_cancelled(&self, head: &Head, pushed: &[usize]) -> Result<()> {
        let is_cancelled = |dependent: &&usize| head.dependents.get(**dependent) == Mark::Cancelled;
        for dependent in pushed.iter().filter(is_cancelled) {
            if let Some(node_index) = dependent.checked_sub(CALLBACKS)
                && let Some(node) = self.graph().await?.0.get(node_index)
            {
                self.queue.remove_copy(&node.queue, node.id).await?;
            }
        }
        Ok(())
    }

    /// Cancels a batch that has no head, if a packed job may still create it. Returns whether
    /// it is cancelled. `early.rs` lists the races.
    pub(crate) async fn cancel_early(&self, kind: Kind) -> Result<bool> {
        let now = self.now().await?;
        let start = self.find_start(kind).await?;

        // The `BatchStart` may be in an open transaction or in an outbox.
        let may_come = self.id.is_packed(kind) && now < self.id.time() + KEEP_PENDING;
        if start.is_some() || may_come {
            self.store_early_cancel(now).await?;
        }

        // The worker that unpacks it either sees that record, or has stored the head or the joined
        // batch by now.
        let joined = self.joined().await?;
        let ledger = joined.as_ref().unwrap_or(self);
        match (ledger.head().await?, start) {
            // The batch was unpacked meanwhile, or has joined another one.
            (Some(head), _) if head.kind == kind => ledger.cancel().await,
            // The job may wait long for a worker, behind a backlog or a pause. The status and
            // `on_end` must not wait for that, and the record of the cancellation expires.
            (None, Some(start)) => start.unpack_early(self).await.map(|()| true),
            // The worker that unpacks it will find the record.
            (None, None) if may_come && joined.is_none() => Ok(true),
            _ => Err(self.unknown(kind)),
        }
    }
}

/// Returns whether a job that is in no queue was cancelled with its batch or workflow, as far as
/// its id tells.
pub(crate) async fn was_cancelled(queue: &Queue, job: JobId) -> Result<bool> {
    let Some((batch, role)) = BatchId::of_job(job).filter(|_| queue.optional_store().is_some())
    else {
        return Ok(false);
    };

    let ledger = Ledger::new(queue, batch);
    match ledger.head().await?.filter(|head| head.cancels(role)) {
        Some(head) => Ok(!matches!(
            ledger.mark_of_job(&head, role).await?,
            Mark::Succeeded | Mark::Dead | Mark::Void
        )),
        None => Ok(false),
    }
}
