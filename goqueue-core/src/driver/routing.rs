//! The calls for groups, priorities and unique keys.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;

use super::{Driver, Lease, Verdict};
use crate::{
    error::{Error, Result},
    job::{Envelope, GroupRoute, JobId, Priority, QueueName},
};

/// An option of jobs that needs the support of the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// The groups of a queue take turns.
    Groups,
    /// Only a job with a *place* in its group is claimed, and a group has as many places as its
    /// concurrency. A job asks for one when it is due, and is blocked until it gets one. When a job
    /// gives up its place, the next one joins the end of the queue.
    GroupLimits,
    /// Claims follow [`ClaimRequest::priority`](super::ClaimRequest::priority), and
    /// [`ready_priorities`](Routing::ready_priorities) is implemented.
    Priorities,
    /// [`key_holder`](Routing::key_holder) and [`free_key`](Routing::free_key) are implemented, as
    /// well as ordering keys and [`Inspect::remove`](super::Inspect::remove).
    Replace,
    /// A transaction *pins* the job that it has dropped a duplicate for, until it ends: a job that
    /// waits, or any job if the duplicate
    /// [is unique until started](super::NewJob::is_unique_until_started).
    /// [`start_holders`](Routing::start_holders) tells of that. A pin must not delay the calls for
    /// other jobs. Later transactions must not keep a job from starting that a worker has
    /// postponed.
    Pins,
}

/// A job with a unique key that is about to start, or to move to another backend.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KeyHolder {
    /// Its queue.
    pub queue: QueueName,
    /// Its id.
    pub id: JobId,
    /// The key, which it may have lost by now.
    pub key: String,
    /// Whether it gives up the key.
    pub frees_key: bool,
}

/// A search for the live jobs that were enqueued with a unique key, but do not hold it.
///
/// Such a job has started with `unique_until_started`, has been replaced, or is an
/// [extra job](super::NewJob::to_extra). It has an ordering key, so only the jobs with such a key
/// have to be read.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KeySearch<'a> {
    /// The queue.
    pub queue: &'a QueueName,
    /// The ordering key of the jobs.
    pub ordering_key: &'a str,
    /// A job with that ordering key which the caller has found already.
    pub known: Option<JobId>,
    pub(crate) unique_key: &'a str,
}

impl KeySearch<'_> {
    /// Returns whether a job was enqueued with the unique key. This decodes the body.
    #[must_use]
    pub fn matches(&self, body: &[u8]) -> bool {
        let key = Envelope::decode(body).ok().and_then(|job| job.unique_key);
        key.is_some_and(|key| key == self.unique_key)
    }
}

/// What a driver adds for groups, priorities and debouncing. The driver reads the group and the
/// priority of a job with [`Route::of`](crate::job::Route::of).
#[async_trait]
pub trait Routing: Send + Sync {
    /// Returns whether the driver has a feature. Must be false for those that it does not know.
    fn supports(&self, feature: Feature) -> bool;

    /// Sorts jobs that have become due by their priority, if the backend needs that, and returns
    /// the priorities that have ready jobs. Called up to ten times a second while a queue has a
    /// backlog.
    ///
    /// # Errors
    /// If the backend cannot be reached. Unless a method says otherwise, its default returns
    /// [`Error::Unsupported`].
    async fn ready_priorities(&self, _queue: &QueueName) -> Result<ReadyPriorities> {
        Err(unsupported::<Self>("priority"))
    }

    /// Returns the job that has a unique key.
    async fn key_holder(&self, _queue: &QueueName, _key: &str) -> Result<Option<JobId>> {
        Err(unsupported::<Self>("replace"))
    }

    /// Returns whether each of these unique keys is taken, on the connection of the program's open
    /// transaction. Takes no locks.
    ///
    /// The default returns `None`, and the queue then calls [`key_holder`](Self::key_holder).
    async fn keys_taken_in(
        &self,
        _connection: &mut super::transaction::Connection<'_>,
        _keys: &[(QueueName, String)],
    ) -> Result<Option<Vec<bool>>> {
        Ok(None)
    }

    /// Returns the jobs with the ordering key of a search that it [matches](KeySearch::matches), in
    /// any order. It may leave out those that hold their unique key. The default returns none, so a
    /// selection by unique key finds only the holders.
    async fn search_keys(&self, _search: &KeySearch<'_>) -> Result<Vec<JobId>> {
        Ok(Vec::new())
    }

    /// Frees a unique key if this job holds it, and ends the key's hold. The job stays, in whatever
    /// state.
    async fn free_key(&self, _queue: &QueueName, _key: &str, _holder: JobId) -> Result<()> {
        Err(unsupported::<Self>("replace"))
    }

    /// Returns for each job whether no transaction has [pinned](Feature::Pins) it. An unpinned job
    /// that [frees its key](KeyHolder::frees_key) loses the key in this call, and no transaction
    /// can pin that job later. With `waits`, the call may wait a few seconds for a transaction.
    ///
    /// The default is right for a backend without transactions, or whose transactions exclude all
    /// other writers.
    async fn start_holders(&self, jobs: &[KeyHolder], _waits: bool) -> Result<Vec<bool>> {
        let frees = jobs.iter().filter(|job| job.frees_key);
        try_join_all(frees.map(|job| self.free_key(&job.queue, &job.key, job.id))).await?;
        Ok(vec![true; jobs.len()])
    }

    /// Returns the bodies of those among the first `limit` jobs of an ordering key that have never
    /// had their turn, and hold no unique key. It may leave out large ones. Only for drivers that
    /// store [extra jobs](super::NewJob::to_extra); the default returns none.
    async fn blocked_jobs(
        &self,
        _queue: &QueueName,
        _ordering_key: &str,
        _limit: usize,
    ) -> Result<Vec<Bytes>> {
        Ok(Vec::new())
    }

    /// Removes jobs that [`blocked_jobs`](Self::blocked_jobs) has returned, unless they are locked
    /// or have had their turn by now. Returns the number removed.
    async fn remove_blocked(&self, _queue: &QueueName, _ids: &[JobId]) -> Result<usize> {
        Ok(0)
    }
}

fn unsupported<D: ?Sized>(capability: &'static str) -> Error {
    let driver = std::any::type_name::<D>();
    Error::Unsupported { driver, capability }
}

/// The result of [`Routing::ready_priorities`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReadyPriorities {
    /// The priorities with ready jobs, highest first. `Normal` may be left out if it is the only
    /// one.
    pub priorities: Vec<Priority>,
    /// Whether jobs are left to sort, so that the call is repeated before the next claim.
    pub has_unsorted: bool,
}

impl ReadyPriorities {
    /// Creates the result from whether high, normal and low have ready jobs.
    #[must_use]
    pub fn new(has_jobs: [bool; 3], has_unsorted: bool) -> Self {
        let all = Priority::ALL.iter().zip(has_jobs);
        let priorities = all.filter_map(|(one, has)| has.then_some(*one)).collect();
        Self {
            priorities,
            has_unsorted,
        }
    }
}

impl GroupRoute {
    /// Returns whether a job keeps its place in the group after a settlement: if it is ready again
    /// at once, or is released under a lease [with its place](Lease::with_place).
    #[must_use]
    pub fn keeps_place_under(&self, lease: &Lease, verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Release { delay } if delay.is_zero() || lease.is_with_place())
    }
}

impl dyn Driver {
    /// Returns [`routing`](Driver::routing) if the driver has this feature.
    #[must_use]
    pub fn routing_for(&self, feature: Feature) -> Option<&dyn Routing> {
        self.routing().filter(|routing| routing.supports(feature))
    }
}
