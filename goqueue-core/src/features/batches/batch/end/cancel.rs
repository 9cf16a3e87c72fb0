//! Cancels a batch, also before it is unpacked, and single jobs of a workflow that are in no queue
//! yet. `records/mod.rs` explains the terms.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{
    find::{Found, SHORT_SEARCH, STEP, Search, Which},
    phase::{KEEP_CANCELLED, KEEP_PENDING},
};
use crate::{
    batch::{
        BatchId, BatchStart, BatchState,
        creation::definition::{Listed, StoredJob},
        records::{
            graph::MAX_JOBS,
            graph::NodeState,
            head::{CALLBACKS, CANCEL_WAIT, Head, Kind},
            kinds,
            ledger::Ledger,
            marks::Mark,
        },
    },
    driver::{JobState, PageRequest, RecordKey, Removal},
    ending::{self, Ends, Intention, Ties},
    error::Result,
    job::{JobId, QueueName, membership::Role},
    queue::Queue,
    store::{Versioned, Write},
};

/// How many workflows of an earlier release are searched for a job: those that were begun last
/// before its id was made.
const SEARCHED: usize = 100;
/// How much older than the job's id such a workflow may be, in milliseconds.
const BUILDING: u64 = 3_600_000;

/// The longest time for which `cancel` removes jobs that have keys. Until they are gone, new jobs
/// with those keys are dropped.
const FREEING_KEYS: Duration = Duration::from_secs(60);

/// The record of a cancellation that came before the batch.
#[derive(Serialize, Deserialize)]
struct Early {
    at: u64,
}

#[derive(Clone, Copy)]
enum Cause {
    Request,
    FailedCreation,
    /// The workflow of this fan-out is cancelled. Timers do this too, and must not take long.
    Workflow,
}

impl Ledger {
    /// Cancels the batch unless all of its jobs have ended. Returns whether it is cancelled.
    pub(crate) async fn cancel(&self) -> Result<bool> {
        self.cancel_for(Cause::Request).await
    }

    /// Cancels a batch whose creation has failed. The call may have been repeated already, so this
    /// leaves the members of which another batch may have dropped a duplicate.
    pub(crate) async fn withdraw(&self) -> Result<()> {
        self.cancel_for(Cause::FailedCreation).await.map(drop)
    }

    async fn cancel_for(&self, cause: Cause) -> Result<bool> {
        let Some(head) = self.cancel_only(cause).await? else {
            return Ok(false);
        };

        self.cancel_fans(&head).await?;
        self.end_first_jobs(&head, cause).await;
        Ok(head.cancelled_at.is_some())
    }

    async fn cancel_only(&self, cause: Cause) -> Result<Option<Head>> {
        let now = self.now().await?;
        // The timer is set first, so that workers finish what this caller begins.
        self.check_at(now + CANCEL_WAIT).await?;

        let cancel = |head: &mut Head| {
            match cause {
                Cause::Request | Cause::Workflow => head.spared.clear(),
                Cause::FailedCreation if head.is_relied_on() => return,
                Cause::FailedCreation => {}
            }
            if matches!(head.state, BatchState::Running | BatchState::Expired) {
                head.cancelled_at.get_or_insert(now);
            }
        };
        self.advance(false, cancel).await
    }

    /// Cancels the batches of a cancelled workflow.
    pub(crate) async fn cancel_fans(&self, head: &Head) -> Result<()> {
        if head.cancelled_at.is_some() {
            for at in 0..head.dependents.0.len() {
                if head.dependents.get(at).has_fanned_out() {
                    let fan = self.fan(at);
                    if let Some(head) = fan.cancel_only(Cause::Workflow).await? {
                        fan.end_first_jobs(&head, Cause::Workflow).await;
                    }
                }
            }
        }
        Ok(())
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
                    head.cancels(of.role)
                } else {
                    parent.as_ref().is_some_and(|head| head.cancels(of.role))
                }
            })
        };

        let mut found = 0;
        let mut removed = 0;
        while found < most
            && let Some(jobs) = self.next_jobs(head, Which::Pending, search).await?
        {
            found += jobs.len();

            let mut queues = BTreeMap::<_, Vec<_>>::new();
            for job in jobs
                .into_iter()
                .filter(|job| is_cancelled(job) && job.info.state != JobState::Running)
            {
                queues
                    .entry(job.queue)
                    .or_default()
                    .push(Ties::of_listed(&job.info));
            }

            for (queue, jobs) in queues {
                let removals = self
                    .queue
                    .end_jobs(&queue, jobs, ending::Cause::BatchCancelled)
                    .await?;
                removed += removals
                    .iter()
                    .filter(|one| matches!(one, Removal::Removed(_)))
                    .count();
            }
        }

        Ok(removed)
    }

    /// Ends the jobs of a cancelled workflow that were never released. Their payloads are deleted
    /// last, and so serve as the intention.
    async fn end_unpushed(&self, head: &Head) -> Result<()> {
        let unpushed = (CALLBACKS..head.dependents.0.len())
            .filter(|at| head.dependents.get(*at) == Mark::Unset);
        for keys in Vec::from_iter(unpushed.map(|at| self.job_key(at))).chunks(STEP) {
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
            if !queues.is_empty() {
                self.delete_documents(keys).await?;
            }
        }

        Ok(())
    }

    /// Removes those of these pushed dependents that were cancelled during their push, so that they
    /// free their keys.
    pub(crate) async fn remove_cancelled(&self, head: &Head, pushed: &[usize]) -> Result<()> {
        let is_cancelled = |at: &&usize| head.dependents.get(**at) == Mark::Cancelled;
        for at in pushed.iter().filter(is_cancelled) {
            if let Some(at) = at.checked_sub(CALLBACKS)
                && let Some(node) = self.graph().await?.0.get(at)
            {
                self.queue.remove_copy(&node.queue, node.id).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn early_key(&self) -> RecordKey {
        kinds::EARLY_CANCEL.key(self.id.to_string())
    }

    pub(crate) async fn is_cancelled_early(&self) -> Result<bool> {
        Ok(self
            .store()?
            .get::<Early>(&self.early_key())
            .await?
            .is_some())
    }

    /// Cancels a batch that has no head, if a [`BatchStart`] may still create it.
    pub(crate) async fn cancel_early(&self, kind: Kind) -> Result<bool> {
        let now = self.now().await?;
        let start = self.find_start(kind).await?.and_then(|job| {
            let start: BatchStart = serde_json::from_str(job.envelope.payload.get()).ok()?;
            Some((start, (job.queue, job.info.id)))
        });
        let start = start.filter(|(start, _)| start.kind() == kind);

        // The `BatchStart` may be in an open transaction or in an outbox.
        let may_come = self.id.is_packed(kind) && now < self.id.time() + KEEP_PENDING;
        if start.is_some() || may_come {
            let write = Write::insert(self.early_key(), &Early { at: now });
            let keep = Duration::from_millis(KEEP_CANCELLED);
            self.store()?.write_one(write.expires_in(keep)).await?;
        }

        // The worker that unpacks it either sees that record, or has stored the head or the joined
        // batch by now.
        let joined = self.joined().await?;
        let ledger = joined.as_ref().unwrap_or(self);
        match (ledger.head().await?, start) {
            (Some(head), _) if head.kind == kind => ledger.cancel().await,
            // Workers of an earlier release only understand the head.
            (None, Some((start, job))) => start.unpack_early(self, job).await.map(|()| true),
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

/// Returns whether a workflow does not run one of its jobs: the job is skipped, or was a duplicate.
///
/// No outcome is stored for such a job, since a skipped one runs after all if a dead letter of its
/// workflow is retried.
pub(crate) async fn is_left_out(queue: &Queue, job: JobId) -> Result<bool> {
    let Some((workflow, at)) = position_of(job).filter(|_| queue.optional_store().is_some()) else {
        return Ok(false);
    };

    let ledger = Ledger::new(queue, workflow);
    let (Some(head), Some(node)) = (ledger.head().await?, at.checked_sub(CALLBACKS)) else {
        return Ok(false);
    };

    // A healthy workflow skips nothing, which saves reading its graph.
    let is_setback = |mark: &Mark| mark.has_ended() && *mark != Mark::Succeeded;
    Ok(match head.dependents.get(at) {
        Mark::Void => true,
        Mark::Unset if head.dependents.0.iter().skip(CALLBACKS).any(is_setback) => {
            let states = ledger.shape(&head).await?.states(&head);
            states.get(node) == Some(&NodeState::Skipped)
        }
        _ => false,
    })
}

/// Returns the workflow and the position among its dependents that the id of a job stands for.
fn position_of(job: JobId) -> Option<(BatchId, usize)> {
    match BatchId::of_job(job)? {
        (workflow, Role::Dependent(at))
            if workflow.is_of_workflow() && at < CALLBACKS + MAX_JOBS =>
        {
            Some((workflow, at))
        }
        _ => None,
    }
}

/// A job of a workflow.
pub(crate) struct WorkflowJob {
    ledger: Ledger,
    queue: QueueName,
    at: usize,
    /// Whether the job still waits for other jobs, and so is in no queue yet.
    pub(crate) is_waiting: bool,
    /// Whether it is released and has not ended. Its push may still be to come.
    pub(crate) is_enqueued: bool,
}

impl WorkflowJob {
    /// Finds a job by its id. Those of an earlier release are only found with `searches`, which
    /// takes more calls.
    pub(crate) async fn find(
        queue: &Queue,
        name: &QueueName,
        id: JobId,
        searches: bool,
    ) -> Result<Option<Self>> {
        if queue.optional_store().is_none() {
            return Ok(None);
        }

        let workflows = match position_of(id) {
            Some((workflow, _)) => vec![workflow],
            None if searches => begun_before(queue, id).await?,
            None => Vec::new(),
        };

        for workflow in workflows {
            let ledger = Ledger::new(queue, workflow);
            let head = ledger.head().await?;
            let Some(head) = head.filter(|head| head.kind == Kind::Workflow && !head.is_final())
            else {
                continue;
            };

            let graph = ledger.graph().await?;
            if let Some(at) = graph
                .0
                .iter()
                .position(|job| job.id == id && job.queue == *name)
            {
                let state = graph.states(&head)[at];
                return Ok(Some(Self {
                    ledger,
                    queue: name.clone(),
                    at: CALLBACKS + at,
                    is_waiting: state == NodeState::Waiting,
                    is_enqueued: state == NodeState::Enqueued
                        && !head.dependents.get(CALLBACKS + at).has_fanned_out(),
                }));
            }
        }

        Ok(None)
    }

    /// Cancels the job unless it has been pushed or has ended. Returns whether it is cancelled.
    pub(crate) async fn cancel(&self) -> Result<bool> {
        let Self { ledger, at, .. } = self;
        let is_unpushed =
            |head: &Head| matches!(head.dependents.get(*at), Mark::Unset | Mark::Released);
        let Some(head) = ledger.head().await?.filter(|head| is_unpushed(head)) else {
            return Ok(false);
        };
        ledger.abandon_if_late(&head, ledger.now().await?).await?;

        let key = [ledger.job_key(*at)];
        let job = ledger
            .read_documents::<StoredJob>(&key)
            .await?
            .pop()
            .flatten();
        let ends = Ends::new(
            &self.queue,
            ending::Cause::Cancelled,
            Vec::from_iter(job.map(|job| Ties::of(job.envelope))),
        );
        let intention = Intention::store(&ledger.queue, ends).await?;

        let timer = ledger.take_over_soon().await?;
        let is_cancelled = AtomicBool::new(false);
        let cancel = |head: &mut Head| {
            if is_unpushed(head) {
                // Its push may be under way, and only the head then keeps it from running.
                head.has_copies |= head.dependents.get(*at) == Mark::Released;
                head.dependents.set(*at, Mark::Cancelled);
            }
            is_cancelled.store(head.dependents.get(*at) == Mark::Cancelled, Relaxed);
        };
        ledger.advance(false, cancel).await?;
        ledger.stop_timer(timer).await;

        if !is_cancelled.load(Relaxed) {
            intention.withdraw().await;
            return Ok(false);
        }
        intention.tell().await.map(|()| true)
    }
}

/// Returns the workflows of an earlier release to which a job may belong.
async fn begun_before(queue: &Queue, job: JobId) -> Result<Vec<BatchId>> {
    let kind = Kind::Workflow;
    let own = BatchId(job.as_uuid());
    let next_millisecond = BatchId(uuid::Uuid::from_u64_pair((own.time() + 1) << 16, 0));
    let page = PageRequest {
        limit: SEARCHED,
        after: Some(Ledger::new(queue, next_millisecond).index_key(kind).id),
    };
    let listed = queue.store("workflows")?.list(kind.listed(), page).await?;
    let ids = listed
        .items
        .iter()
        .filter_map(|(key, record)| Versioned::<Listed>::decode_or_warn(key, record));
    Ok(ids
        .map(|listed| listed.value.id)
        .filter(|id| !id.is_of_workflow() && id.time() + BUILDING > own.time())
        .collect())
}
