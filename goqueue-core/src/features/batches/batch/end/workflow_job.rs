//! Finds and cancels a single job of a workflow that is in no queue. `records/mod.rs` explains the
//! terms.

use std::{
    iter,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use crate::{
    batch::{
        BatchId,
        creation::definition::{Listed, StoredJob},
        records::{
            graph::{MAX_JOBS, NodeState},
            head::{CALLBACKS, Head, Kind},
            ledger::{CHUNK, Ledger},
            marks::Mark,
        },
        running::advance::NO_REPAIR,
    },
    driver::PageRequest,
    ending::{self, Ends, Intention, Ties},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    queue::Queue,
    store::{Versioned, has_tag},
    transaction::Connection,
};

/// How many workflows are searched for a job with a random id: those that were begun last
/// before its id was made.
const SEARCHED: usize = 100;
/// How much older than the job's id such a workflow may be, in milliseconds.
const BUILDING: u64 = 3_600_000;

/// Returns whether a workflow does not run one of its jobs: the job is skipped, or an old
/// workflow has dropped it as a duplicate.
///
/// No outcome is stored for such a job, since a skipped one runs after all if a dead letter of its
/// workflow is retried.
pub(crate) async fn is_left_out(queue: &Queue, job: JobId) -> Result<bool> {
    let Some((workflow, dependent)) = position_of(job).filter(|_| queue.optional_store().is_some())
    else {
        return Ok(false);
    };

    let ledger = Ledger::new(queue, workflow);
    let (Some(head), Some(node_index)) = (ledger.head().await?, dependent.checked_sub(CALLBACKS))
    else {
        return Ok(false);
    };

    // A healthy workflow skips nothing, which saves reading its graph.
    let is_setback = |mark: &Mark| mark.has_ended() && *mark != Mark::Succeeded;
    Ok(match head.dependents.get(dependent) {
        Mark::Void => true,
        Mark::Unset if head.dependents.0.iter().skip(CALLBACKS).any(is_setback) => {
            let states = ledger.shape(&head).await?.states(&head);
            states.get(node_index) == Some(&NodeState::Skipped)
        }
        _ => false,
    })
}

/// Returns whether a job still waits for other jobs of its workflow. Reads only the head, on the
/// connection of the program's transaction.
pub(crate) async fn waits_in_workflow(
    queue: &Queue,
    connection: &mut Connection<'_>,
    job: JobId,
) -> Result<bool> {
    let Some((workflow, dependent @ CALLBACKS..)) = position_of(job) else {
        return Ok(false);
    };

    let key = Ledger::new(queue, workflow).head_key();
    let head: Option<Head> = queue.store_of_cancel_in()?.get_in(connection, &key).await?;
    let Some(head) = head.filter(|head| !head.is_final()) else {
        return Ok(false);
    };

    Ok(match &head.shape {
        Some(shape) => shape.states(&head).get(dependent - CALLBACKS) == Some(&NodeState::Waiting),
        // This includes a job that is skipped, which a retry may still release.
        None => head.dependents.get(dependent) == Mark::Unset && head.cancelled_at.is_none(),
    })
}

/// Returns whether a job is a packed one whose batch exists. Reads on the connection of the program's
/// transaction.
pub(crate) async fn is_unpacked(
    queue: &Queue,
    connection: &mut Connection<'_>,
    job: JobId,
) -> Result<bool> {
    let Some(batch) = BatchId::of_packed_job(job) else {
        return Ok(false);
    };

    let key = Ledger::new(queue, batch).head_key();
    let head: Option<Head> = queue.store_of_cancel_in()?.get_in(connection, &key).await?;
    Ok(head.is_some())
}

/// Returns the workflow and the position among its dependents that the id of a job stands for.
fn position_of(job: JobId) -> Option<(BatchId, usize)> {
    match BatchId::of_job(job)? {
        (workflow, Role::Dependent(dependent))
            if workflow.is_of_workflow() && dependent < CALLBACKS + MAX_JOBS =>
        {
            Some((workflow, dependent))
        }
        _ => None,
    }
}

async fn has_head(queue: &Queue, workflow: BatchId) -> Result<bool> {
    Ok(Ledger::new(queue, workflow).head().await?.is_some())
}

/// A job of a workflow.
pub(crate) struct WorkflowJob {
    ledger: Ledger,
    queue: QueueName,
    /// Its position among the dependents of the head.
    dependent: usize,
    /// Whether the job still waits for other jobs, and so is in no queue yet.
    pub(crate) is_waiting: bool,
    /// Whether it is released and has not ended. Its push may still be to come.
    pub(crate) is_enqueued: bool,
}

impl WorkflowJob {
    /// Finds a job by its id. One with a random id is only found with `searches`, which
    /// takes more calls. Returns `None` if no workflow has the job, or the state of its workflow is
    /// final.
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
            // A random id may look like that of a position, about once in 3,000.
            Some((workflow, _)) if !searches || has_head(queue, workflow).await? => vec![workflow],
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
            if let Some(node_index) = graph
                .0
                .iter()
                .position(|job| job.id == id && job.queue == *name)
            {
                let state = graph.states(&head)[node_index];
                let dependent = CALLBACKS + node_index;
                return Ok(Some(Self {
                    ledger,
                    queue: name.clone(),
                    dependent,
                    is_waiting: state == NodeState::Waiting,
                    is_enqueued: state == NodeState::Enqueued
                        && !head.dependents.get(dependent).has_fanned_out(),
                }));
            }
        }

        Ok(None)
    }

    /// Returns the jobs of these workflows that have a tag and have not ended, as they were declared.
    /// Each comes before the jobs that it waits for.
    pub(crate) async fn with_tag(
        workflows: &[(Ledger, Head)],
        tag: &str,
    ) -> Result<Vec<(Self, Envelope)>> {
        let mut pending = Vec::new();
        for (ledger, head) in workflows {
            let marks = head.dependents.0.iter().enumerate().skip(CALLBACKS);
            for (dependent, mark) in marks.rev() {
                if matches!(mark, Mark::Unset | Mark::Released | Mark::Queued) {
                    pending.push((ledger, dependent, *mark));
                }
            }
        }

        // One call serves many workflows, since most have only a few jobs.
        let mut found = Vec::new();
        for chunk in pending.chunks(CHUNK) {
            let keys = Vec::from_iter(chunk.iter().map(|(ledger, at, _)| ledger.job_key(*at)));
            let (any_ledger, ..) = chunk[0];
            let firsts = any_ledger.store()?.read(&keys).await?;

            // The first part of a stored job has its tags. Only the jobs with this one are decoded.
            let (tagged, keys): (Vec<_>, Vec<_>) = iter::zip(iter::zip(chunk, keys), firsts)
                .filter(|(_, first)| first.as_ref().is_some_and(|first| has_tag(first, tag)))
                .map(|(job_and_key, _)| job_and_key)
                .unzip();
            if keys.is_empty() {
                continue;
            }

            let stored = any_ledger.read_documents::<StoredJob>(&keys).await?;
            for (&(ledger, dependent, mark), stored) in iter::zip(tagged, stored) {
                let Some(StoredJob { envelope, .. }) = stored else {
                    continue;
                };
                let job = Self {
                    ledger: ledger.other(ledger.id),
                    queue: envelope.queue.clone(),
                    dependent,
                    is_waiting: mark != Mark::Queued,
                    is_enqueued: mark != Mark::Unset,
                };
                found.push((job, envelope));
            }
        }
        Ok(found)
    }

    /// Returns the id of its workflow.
    pub(crate) fn workflow(&self) -> BatchId {
        self.ledger.id
    }

    /// Cancels the job unless it has been pushed or has ended. Returns whether it is cancelled.
    pub(crate) async fn cancel(&self) -> Result<bool> {
        Self::cancel_together(&[self]).await
    }

    /// Cancels jobs of one workflow and one queue with one write of the head, unless any of them has
    /// been pushed or has ended. Returns whether they are cancelled.
    pub(crate) async fn cancel_together(jobs: &[&Self]) -> Result<bool> {
        let Some(Self { ledger, queue, .. }) = jobs.first() else {
            return Ok(true);
        };
        let marks =
            |head: &Head| Vec::from_iter(jobs.iter().map(|job| head.dependents.get(job.dependent)));
        let is_unpushed = |head: &Head| {
            let mut marks = marks(head).into_iter();
            marks.all(|mark| matches!(mark, Mark::Unset | Mark::Released))
        };
        let Some(head) = ledger.head().await?.filter(|head| is_unpushed(head)) else {
            return Ok(false);
        };

        // A cancelled job would make the workflow count as started, so this check comes first.
        ledger.abandon_if_late(&head, ledger.now().await?).await?;

        let keys = Vec::from_iter(jobs.iter().map(|job| ledger.job_key(job.dependent)));
        let mut ties = Vec::new();
        for mut job in ledger
            .read_documents::<StoredJob>(&keys)
            .await?
            .into_iter()
            .flatten()
        {
            head.stamp(&mut job.envelope);
            ties.push(Ties::of(job.envelope));
        }
        let ends = Ends::new(queue, ending::Cause::Cancelled, ties);

        // A crash before this write leaves the job as it is. After it, a worker finishes the
        // intention: unless it finds the job in its queue, it tells the listeners, and the one in
        // `removal.rs` sets the mark.
        let intention = Intention::store(&ledger.queue, ends).await?;

        // The write of the head may release other dependents. After a crash between that write and
        // their push, this timer pushes them. After a crash before that write, the timer cancels
        // nothing.
        let timer = ledger.take_over_soon().await?;

        // The closure runs again after each conflict, and its last run decides. It has to be
        // `Fn + Sync`, hence the atomic.
        let is_cancelled = AtomicBool::new(false);
        let cancel = |head: &mut Head| {
            if is_unpushed(head) {
                // Its push may be under way, and only the head then keeps it from running.
                head.has_copies |= marks(head).contains(&Mark::Released);
                for job in jobs {
                    head.dependents.set(job.dependent, Mark::Cancelled);
                }
            }
            let are_cancelled = marks(head).iter().all(|mark| *mark == Mark::Cancelled);
            is_cancelled.store(are_cancelled, Relaxed);
        };
        ledger.advance(NO_REPAIR, cancel).await?;
        // The released dependents are now pushed, or have another timer. A crash after this call
        // leaves only the intention.
        ledger.stop_timer(timer).await;

        if !is_cancelled.load(Relaxed) {
            // The job was pushed or has ended since the first read.
            intention.withdraw().await;
            return Ok(false);
        }

        // This deletes the intention last, so a worker tells the listeners again after a crash.
        intention.tell().await.map(|()| true)
    }
}

/// Returns the workflows to which a job with a random id may belong.
async fn begun_before(queue: &Queue, job: JobId) -> Result<Vec<BatchId>> {
    let kind = Kind::Workflow;
    let own = BatchId(job.as_uuid());

    // The list has the newest first, so the page begins with the workflows of the job's own
    // millisecond.
    let next_millisecond = BatchId::lowest_at(own.time() + 1);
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
