//! Cancels a batch, also before it is unpacked, and single jobs of a workflow that are in no queue yet.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    BatchId, BatchStart, BatchState,
    cleanup::{KEEP_CANCELLED, KEEP_PENDING},
    definition::{Listed, StoredJob},
    graph::MAX_JOBS,
    graph::NodeState,
    head::{CALLBACKS, CANCEL_WAIT, Head, Kind},
    ledger::Ledger,
    marks::Mark,
    scan::{LIVE, SHORT_SCAN},
};
use crate::{
    driver::{PageRequest, RecordKey, Removal},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    queue::Queue,
    store::{Versioned, Write},
    wait::family,
};

/// How many workflows of an earlier release are searched for a job: those that were begun last before its id was made.
const SEARCHED: usize = 100;
/// How long before that, in milliseconds.
const BUILDING: u64 = 3_600_000;

/// The record of a cancellation that came before the batch.
#[derive(Serialize, Deserialize)]
struct Early {
    at: u64,
}

#[derive(Clone, Copy)]
enum Cause {
    Request,
    FailedCreation,
}

impl Ledger {
    /// Cancels the batch unless all of its jobs have ended. Returns whether it is cancelled.
    pub(super) async fn cancel(&self) -> Result<bool> {
        self.cancel_for(Cause::Request).await
    }

    /// Cancels a batch whose creation has failed. The call may have been repeated already, so this leaves the members of
    /// which another batch may have dropped a duplicate.
    pub(super) async fn withdraw(&self) -> Result<()> {
        self.cancel_for(Cause::FailedCreation).await.map(drop)
    }

    async fn cancel_for(&self, cause: Cause) -> Result<bool> {
        let Some(head) = self.cancel_only(cause).await? else {
            return Ok(false);
        };
        self.cancel_fans(&head).await?;
        if let Err(error) = self.free_keys(&head, SHORT_SCAN).await {
            tracing::debug!(%error, batch = %self.id, "failed to remove cancelled jobs; a worker does it");
        }
        if head.cancelled_at.is_some() {
            family::batch_cancelled(&self.queue, self.id).await;
        }
        Ok(head.cancelled_at.is_some())
    }

    async fn cancel_only(&self, cause: Cause) -> Result<Option<Head>> {
        let now = self.now().await?;
        // First, so that workers finish what this caller begins.
        self.check_at(now + CANCEL_WAIT).await?;
        let cancel = |head: &mut Head| {
            match cause {
                Cause::Request => head.spared.clear(),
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
    pub(super) async fn cancel_fans(&self, head: &Head) -> Result<()> {
        if head.cancelled_at.is_some() {
            for at in 0..head.dependents.0.len() {
                if head.dependents.get(at).has_fanned_out() {
                    self.fan(at).cancel_only(Cause::Request).await?;
                    family::batch_cancelled(&self.queue, self.fan(at).id).await;
                }
            }
        }
        Ok(())
    }

    /// Removes the waiting jobs of a cancelled batch that hold a unique or ordering key, for about `limit`. Workers drop the
    /// others. Returns whether it has removed any.
    pub(super) async fn free_keys(&self, head: &Head, limit: Duration) -> Result<bool> {
        if head.cancelled_at.is_none() || !head.has_keys {
            return Ok(false);
        }
        let (mut jobs, mut ends, began) = (Vec::new(), Vec::new(), Instant::now());
        self.scan_queues(Some(head), &LIVE[..2], limit / 2, |job| {
            let has_key = job.envelope.unique_key.is_some() || job.envelope.ordering_key.is_some();
            if let Some(role) = job
                .role_in(self.id)
                .filter(|role| has_key && head.cancels(*role))
            {
                jobs.push((job.queue.clone(), job.info.id, role));
            }
        })
        .await?;
        for (queue, id, role) in jobs {
            let job = self.queue.job(queue.as_str(), id);
            if let Removal::Removed(_) = job.remove_unrecorded(&queue).await? {
                ends.push((role, Mark::Cancelled));
            }
            if began.elapsed() > limit {
                break;
            }
        }
        self.record(&ends, false).await?;
        Ok(!ends.is_empty())
    }

    /// Removes those of these pushed dependents that were cancelled during their push, so that they free their keys.
    pub(super) async fn remove_cancelled(&self, head: &Head, pushed: &[usize]) -> Result<()> {
        let is_cancelled = |at: &&usize| head.dependents.get(**at) == Mark::Cancelled;
        for at in pushed.iter().filter(is_cancelled) {
            if let Some(at) = at.checked_sub(CALLBACKS)
                && let Some(node) = self.graph().await?.0.get(at)
            {
                let job = self.queue.job(node.queue.as_str(), node.id);
                job.remove_unrecorded(&node.queue).await?;
            }
        }
        Ok(())
    }

    pub(super) fn early_key(&self) -> RecordKey {
        RecordKey::new("batchcancel", self.id.to_string())
    }

    pub(super) async fn is_cancelled_early(&self) -> Result<bool> {
        Ok(self
            .store()?
            .get::<Early>(&self.early_key())
            .await?
            .is_some())
    }

    /// Cancels a batch that has no head, if a [`BatchStart`] may still create it.
    pub(super) async fn cancel_early(&self, kind: Kind) -> Result<bool> {
        let (mut start, now) = (None, self.now().await?);
        self.scan_queues(None, &LIVE, SHORT_SCAN, |job| {
            if job.role_in(self.id) == Some(Role::Start) {
                start = serde_json::from_str::<BatchStart>(job.envelope.payload.get()).ok();
            }
        })
        .await?;
        let start = start.filter(|start| start.kind() == kind);
        // It may be in an open transaction or an outbox.
        let may_come = self.id.is_packed(kind) && now < self.id.time() + KEEP_PENDING;
        if start.is_some() || may_come {
            let write = Write::insert(self.early_key(), &Early { at: now });
            let keep = Duration::from_millis(KEEP_CANCELLED);
            self.store()?.write_one(write.expires_in(keep)).await?;
        }
        // The worker that unpacks it either sees that record, or has stored the head or the joined batch by now.
        let joined = self.joined().await?;
        let ledger = joined.as_ref().unwrap_or(self);
        match (ledger.head().await?, start) {
            (Some(head), _) if head.kind == kind => ledger.cancel().await,
            // Workers of an earlier release only understand the head.
            (None, Some(start)) => start.unpack_early(self).await.map(|()| true),
            (None, None) if may_come && joined.is_none() => Ok(true),
            _ => Err(self.unknown(kind)),
        }
    }
}

/// A job of a workflow.
pub(crate) struct WorkflowJob {
    ledger: Ledger,
    at: usize,
    /// Whether it is in no queue, and will be.
    pub(crate) is_waiting: bool,
    /// Whether it is released and has not ended. Its push may still be to come.
    pub(crate) is_enqueued: bool,
}

impl WorkflowJob {
    /// Finds a job by its id. Those of an earlier release are only found with `searches`, which takes more calls.
    pub(crate) async fn find(
        queue: &Queue,
        name: &QueueName,
        id: JobId,
        searches: bool,
    ) -> Result<Option<Self>> {
        if queue.optional_store().is_none() {
            return Ok(None);
        }
        let workflows = match BatchId::of_job(id) {
            Some((workflow, Role::Dependent(at)))
                if workflow.is_of_workflow() && at < CALLBACKS + MAX_JOBS =>
            {
                vec![workflow]
            }
            _ if searches => begun_before(queue, id).await?,
            _ => Vec::new(),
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
                    at: CALLBACKS + at,
                    is_waiting: state == NodeState::Waiting,
                    is_enqueued: state == NodeState::Enqueued
                        && !head.dependents.get(CALLBACKS + at).has_fanned_out(),
                }));
            }
        }
        Ok(None)
    }

    /// Cancels the job and returns it, unless it has been pushed or has ended.
    pub(crate) async fn cancel(&self) -> Result<Option<Envelope>> {
        let Self { ledger, at, .. } = self;
        let is_unpushed =
            |head: &Head| matches!(head.dependents.get(*at), Mark::Unset | Mark::Released);
        let Some(head) = ledger.head().await?.filter(|head| is_unpushed(head)) else {
            return Ok(None);
        };
        ledger.abandon_if_late(&head, ledger.now().await?).await?;
        let key = [ledger.job_key(*at)];
        let job = ledger
            .read_documents::<StoredJob>(&key)
            .await?
            .pop()
            .flatten();
        let (timer, is_cancelled) = (ledger.take_over_soon().await?, AtomicBool::new(false));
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
            return Ok(None);
        }
        ledger.delete_documents(&key).await?;
        Ok(job.map(|job| job.envelope))
    }
}

/// Returns the workflows of an earlier release to which a job may belong.
async fn begun_before(queue: &Queue, job: JobId) -> Result<Vec<BatchId>> {
    let (kind, own) = (Kind::Workflow, BatchId(job.as_uuid()));
    let next_millisecond = BatchId(uuid::Uuid::from_u64_pair((own.time() + 1) << 16, 0));
    let page = PageRequest {
        limit: SEARCHED,
        after: Some(Ledger::new(queue, next_millisecond).index_key(kind).id),
    };
    let listed = queue.store("workflows")?.list(kind.as_str(), page).await?;
    let ids = listed
        .items
        .iter()
        .filter_map(|(key, record)| Versioned::<Listed>::decode_or_warn(key, record));
    Ok(ids
        .map(|listed| listed.value.id)
        .filter(|id| !id.is_of_workflow() && id.time() + BUILDING > own.time())
        .collect())
}
