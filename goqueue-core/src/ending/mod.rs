//! The one way in which a job ends outside a worker.
//!
//! No call changes a job and a record at once. So the caller stores an [`Intention`], removes the
//! jobs, tells every [listener](OnEnd), and deletes the intention. If the caller fails or is lost,
//! the intention wakes, and a worker tells the listeners of those jobs that are gone (`repair.rs`).
//! A worker or a mover may have taken them instead, so an end that is stored wins.

// # One end
//
// A worker ends a job through its recorders. Everyone else goes through `ending/`, whatever the
// *cause*: a cancellation, a purge, a replacement.
//
// 1. The caller looks the jobs up, to learn what *ties* each to records: a tracked outcome, a
//    batch, a parent, earlier runs.
// 2. It stores an *intention* with these ties, unless there are none (`intention.rs`). That record
//    is a timer.
// 3. It removes the jobs, tells the *listeners* in `wiring.rs`, and deletes the intention.
// 4. If the caller is lost, a worker gets the intention, and tells the listeners of those jobs that
//    are gone (`repair.rs`). A worker or a mover may have been first, so a listener leaves an end
//    that is stored, and no steps are deleted.
//
// `cancel_in` does steps 2 and 3 in the program's transaction, and tells the listeners when the
// intention becomes visible (`transaction.rs`).
//
// A purge removes a page of jobs with each call, and so does a selection of at least a tenth of its
// queue (`pages.rs`). The driver says which jobs of the page it has removed, so a worker that takes
// one of them costs no lookups of the others.
//
// Cancelling a name or a batch is one write. Workers then end its jobs page by page
// (`control/review.rs`, `batch/end/cancel.rs`). A batch finds them by their ids, which follow from
// its own (`batch/end/find.rs`).

mod dead_letters;
mod intention;
mod order;
mod pages;
mod purge;
pub(crate) mod repair;
mod replace;
mod transaction;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    dead_letters::delete_dead,
    intention::{Intention, KIND},
    order::{STAGES, Stage, stage_of},
    pages::FEW_JOBS,
    purge::purge,
};
use crate::{
    driver::{JobInfo, JobState, Page, PageRequest, Removal},
    error::Result,
    job::{
        Envelope, JobId, QueueName,
        membership::{BatchId, Membership},
        parent::Parent,
        reserved::BATCH_START,
    },
    queue::Queue,
    store::millis,
    system::now_millis,
};

const REMOVE: &str = "cancel";

/// Why jobs end. Only public so that the conformance suite does not compile without a row for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// By its id.
    Cancelled,
    /// By `cancel_named`.
    ByName,
    /// With its batch or workflow.
    BatchCancelled,
    /// With its whole queue.
    Purged,
    /// By a job with the option `replace`.
    Replaced,
    /// A mover has found the job's unique key taken.
    Duplicate,
    /// Their dead letters were deleted. They have had their outcomes before.
    Deleted,
}

/// What ties a job to the records of features.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ties {
    pub(crate) id: JobId,
    pub(crate) name: String,
    pub(crate) enqueued_at: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Vec<String>,
    /// In milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tracked_for: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<Box<Membership>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) parent: Option<Box<Parent>>,
    /// The batch or workflow that a packed job stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) packed: Option<BatchId>,
    /// Whether it is known to have run. A job that was woken from a wait looks like a new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_run: bool,
    /// `None` if it cannot be decoded, and in a stored intention.
    #[serde(skip)]
    pub(crate) job: Option<Arc<Envelope>>,
}

impl Ties {
    pub(crate) fn none(id: JobId) -> Self {
        Self {
            id,
            name: String::new(),
            enqueued_at: 0,
            tags: Vec::new(),
            tracked_for: None,
            batch: None,
            parent: None,
            packed: None,
            has_run: false,
            job: None,
        }
    }

    pub(crate) fn of(job: Envelope) -> Self {
        Self {
            id: job.id,
            name: job.name.clone(),
            enqueued_at: job.enqueued_at,
            tags: job.tags.clone(),
            tracked_for: job.tracked_for.map(millis),
            batch: job.batch.clone(),
            parent: job.parent.clone(),
            packed: job.packed_id(),
            has_run: false,
            job: Some(Arc::new(job)),
        }
    }

    pub(crate) fn of_stored(id: JobId, body: &[u8], has_attempts: bool, due_in: Duration) -> Self {
        let job = Envelope::decode(body).ok();

        let first_due =
            |job: &Envelope| job.enqueued_at.saturating_add(job.delayed_for.unwrap_or(0));
        let is_back = !due_in.is_zero()
            && job
                .as_ref()
                .is_some_and(|job| job.delayed_for.is_none() || first_due(job) < now_millis());

        Self {
            id,
            has_run: has_attempts || is_back,
            ..job.map_or_else(|| Self::none(id), Self::of)
        }
    }

    pub(crate) fn of_listed(info: &JobInfo) -> Self {
        Self::of_stored(info.id, &info.body, info.attempts > 0, info.due_in)
    }
}

/// Jobs of one queue that end for one cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ends {
    pub(crate) queue: QueueName,
    pub(crate) cause: Cause,
    /// When the jobs were last seen, by the clock of the caller.
    pub(crate) seen_at: u64,
    pub(crate) jobs: Vec<Ties>,
    /// Whether the jobs are known to have ended for this cause. Otherwise it is only known that
    /// they are gone.
    #[serde(skip)]
    pub(crate) is_certain: bool,
    /// Whether the report comes from the caller that has removed the jobs. If it comes from a
    /// worker later, a mover may have taken them instead.
    #[serde(skip)]
    pub(crate) is_fresh: bool,
}

impl Ends {
    pub(crate) fn new(queue: &QueueName, cause: Cause, jobs: Vec<Ties>) -> Self {
        Self {
            queue: queue.clone(),
            cause,
            seen_at: now_millis(),
            jobs,
            is_certain: true,
            is_fresh: true,
        }
    }

    /// Returns the jobs that get their outcome now.
    pub(crate) fn live(&self) -> &[Ties] {
        match self.cause {
            Cause::Deleted => &[],
            _ => &self.jobs,
        }
    }

    /// Tells all listeners, even if one of them fails.
    pub(crate) async fn tell(&self, queue: &Queue) -> Result<()> {
        let mut result = Ok(());
        for listener in queue.end_listeners().filter(|_| !self.jobs.is_empty()) {
            result = result.and(listener.ended(queue, self).await);
        }
        result
    }
}

/// A feature that has to know when a job ends outside a worker. `wiring.rs` lists them.
pub(crate) trait OnEnd: Sync {
    /// Returns whether this job needs a stored intention.
    fn wants(&self, queue: &Queue, job: &Ties) -> bool;

    /// Returns whether jobs are removed although that intention cannot be stored, and whether it
    /// works without a state store.
    fn is_optional(&self) -> bool {
        false
    }

    /// Called before a packed job is removed. If work that it stands for is running, the listener may
    /// stop that and return true. The job then counts as running, and the listener removes it later.
    fn stops<'a>(
        &'a self,
        _queue: &'a Queue,
        _ends: &'a Ends,
        _job: &'a Ties,
    ) -> Option<BoxFuture<'a, Result<bool>>> {
        None
    }

    /// Called with all ended jobs, including those that this listener does not want. Must be safe
    /// to repeat, and must not overwrite an end that is already stored.
    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>>;
}

impl Queue {
    /// Returns a page of the jobs in one state that may be packed batches or workflows.
    pub(crate) async fn packed_jobs(
        &self,
        name: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        let inspect = self.driver_inspect()?;
        let found = inspect.peek_containing(name, state, BATCH_START, page);
        Ok(found.await?.page)
    }

    /// Ends a job if it is waiting.
    pub(crate) async fn end_job(
        &self,
        name: &QueueName,
        id: JobId,
        cause: Cause,
    ) -> Result<Removal> {
        match self.look_up(name, id).await? {
            None => Ok(Removal::Missing),
            Some(job) if job.state == JobState::Running => Ok(Removal::Running),
            Some(job) => {
                let removals = self
                    .end_jobs(name, vec![Ties::of_listed(&job)], cause)
                    .await?;
                Ok(removals.into_iter().next().unwrap_or(Removal::Missing))
            }
        }
    }

    /// Ends the waiting jobs among `jobs`.
    pub(crate) async fn end_jobs(
        &self,
        name: &QueueName,
        jobs: Vec<Ties>,
        cause: Cause,
    ) -> Result<Vec<Removal>> {
        let mut intention = Intention::store(self, Ends::new(name, cause, jobs)).await?;
        let removals = intention.remove().await?;
        intention.tell().await.map(|()| removals)
    }

    /// Removes a job from its queue without telling the listeners, which learn of its end in
    /// another way.
    pub(crate) async fn remove_copy(&self, name: &QueueName, id: JobId) -> Result<Removal> {
        let remove = self.driver_inspect()?.remove(name, id);
        self.within_deadline(REMOVE, remove).await
    }

    /// Like [`remove_copy`](Self::remove_copy), for those of several jobs that the driver removes
    /// with one call. Returns their ids.
    async fn remove_many(&self, name: &QueueName, ids: &[JobId]) -> Result<BTreeSet<JobId>> {
        if ids.len() < 2 || !self.can_look_up() {
            return Ok(BTreeSet::new());
        }

        let remove = self.driver_inspect()?.remove_many(name, ids);
        Ok(BTreeSet::from_iter(
            self.within_deadline(REMOVE, remove).await?,
        ))
    }
}
