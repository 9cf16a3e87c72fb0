//! The calls that count, list and remove jobs and dead letters.

use std::{fmt, str::FromStr, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;

use super::{Blocking, QuickStats};
use crate::{
    dead_letter::DeadReason,
    error::{Error, Result},
    job::{JobId, QueueName},
};

/// Administration of queues and dead letters.
///
/// Listings are paged and never block the backend. Calls that change jobs are idempotent.
#[async_trait]
pub trait Inspect: Send + Sync {
    /// Returns all queues that have held a job, sorted by name.
    ///
    /// # Errors
    /// If the backend cannot be reached. The same applies to all methods of this trait.
    async fn queues(&self) -> Result<Vec<QueueName>>;

    /// Returns the number of jobs per state.
    async fn stats(&self, queue: &QueueName) -> Result<QueueStats>;

    /// Returns the number of jobs per state, for callers that ask again and again. Where counting a
    /// large backlog takes long, the result is an estimate, and says so. The default returns
    /// [`stats`](Inspect::stats).
    async fn quick_stats(&self, queue: &QueueName) -> Result<QuickStats> {
        self.stats(queue).await.map(QuickStats::exact)
    }

    /// Returns jobs in one state: waiting jobs of one priority in the order they will run, and
    /// running jobs in the order their leases expire. Ready jobs of different priorities may come
    /// in any order.
    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>>;

    /// Like [`peek`](Inspect::peek), but skips only a bounded number of jobs, so a page may be
    /// short or empty although there is a next one. It may leave out the jobs whose stored bytes do
    /// not contain `text`.
    ///
    /// With an empty text it lists all jobs of the state, for callers that must not keep the
    /// backend busy. A cursor is valid with any text. The default calls `peek`.
    async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: PageRequest,
    ) -> Result<FilteredPage> {
        let _ = text;
        let page = self.peek(queue, state, page).await?;
        Ok(FilteredPage::new(page, 0))
    }

    /// Like [`peek`](Inspect::peek) with the same cursors, for the waiting jobs that an index has for
    /// a tag. The page may also have jobs without the tag.
    ///
    /// Returns `None` if there is no such index, or it would not help. The caller then uses
    /// [`peek_containing`](Inspect::peek_containing). That is the default.
    async fn peek_tagged(
        &self,
        queue: &QueueName,
        state: JobState,
        tag: &str,
        page: PageRequest,
    ) -> Result<Option<Page<JobInfo>>> {
        let _ = (queue, state, tag, page);
        Ok(None)
    }

    /// Returns one live job. If a repeated push has stored it twice and one copy is running,
    /// returns that copy. Supported with
    /// [`InspectCapability::Full`](super::InspectCapability::Full). The default returns
    /// [`Error::Unsupported`].
    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        let _ = (queue, id);
        Err(unsupported::<Self>("finding a job by its id"))
    }

    /// Deletes one job with all its copies and frees its keys, unless it is running. Supported like
    /// [`job`](Inspect::job).
    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        let _ = (queue, id);
        Err(unsupported::<Self>("removing a job by its id"))
    }

    /// Like [`remove`](Inspect::remove), for some hundred jobs at once. Returns the ids of those
    /// that it has deleted. It may leave any job, for example a locked one, and the caller then
    /// calls `remove` for it. The default leaves all.
    async fn remove_many(&self, queue: &QueueName, ids: &[JobId]) -> Result<Vec<JobId>> {
        let _ = (queue, ids);
        Ok(Vec::new())
    }

    /// Like [`remove`](Inspect::remove), for a job that has succeeded without a lease: its unique
    /// key stays taken until its hold is over, as after an acknowledgement. The default returns
    /// [`Error::Unsupported`], and such a job then stays until it is claimed.
    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        let _ = (queue, id);
        Err(unsupported::<Self>(
            "removing a job without freeing its key",
        ))
    }

    /// Makes the [`Scheduled`](JobState::Scheduled) jobs among `ids` due now, and returns their
    /// number. Changes nothing else: a job keeps its attempts and its keys, and stays behind
    /// earlier jobs with its ordering key. All copies of a job become due, and count as one. The
    /// default returns [`Error::Unsupported`].
    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let _ = (queue, ids);
        Err(unsupported::<Self>("running a job now"))
    }

    /// Returns dead letters, oldest job first.
    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>>;

    /// Returns dead letters, newest job first. The default returns [`Error::Unsupported`].
    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        let _ = (queue, page);
        Err(unsupported::<Self>("listing the newest dead letters"))
    }

    /// Returns one dead letter.
    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>>;

    /// Makes dead letters ready again and resets their attempts. A dead letter stays if a live job
    /// holds its unique key. Returns the number requeued.
    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64>;

    /// Deletes dead letters permanently. Returns the number removed.
    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64>;

    /// Deletes all jobs that are not running and frees their keys. Dead letters stay. Returns the
    /// number removed.
    async fn purge(&self, queue: &QueueName) -> Result<u64>;

    /// Returns how many connections this process may open and the server accepts, if the server has
    /// a limit that a few workers can reach.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn connection_limits(&self) -> Result<Option<ConnectionLimits>> {
        Ok(None)
    }

    /// Returns the calls that show blocked jobs and groups. Without them, all ready jobs count as
    /// startable, and groups can neither be listed nor held.
    fn blocking(&self) -> Option<&dyn Blocking> {
        None
    }
}

/// The result of [`Inspect::connection_limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionLimits {
    /// The most connections that a worker process with the same settings opens.
    pub process: u64,
    /// The most connections that the server accepts from this user.
    pub server: u64,
}

impl ConnectionLimits {
    /// Creates the limits.
    #[must_use]
    pub fn new(process: u64, server: u64) -> Self {
        Self { process, server }
    }
}

fn unsupported<D: ?Sized>(capability: &'static str) -> Error {
    let driver = std::any::type_name::<D>();
    Error::Unsupported { driver, capability }
}

/// The state of a live job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum JobState {
    /// Due, and either free to be reserved or blocked by an earlier job with the same ordering key.
    Ready,
    /// Not due yet, or waiting for a retry.
    Scheduled,
    /// Reserved under a lease.
    Running,
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            JobState::Ready => "ready",
            JobState::Scheduled => "scheduled",
            JobState::Running => "running",
        })
    }
}

impl FromStr for JobState {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "ready" => Ok(JobState::Ready),
            "scheduled" => Ok(JobState::Scheduled),
            "running" => Ok(JobState::Running),
            _ => Err(Error::Invalid {
                what: "job state",
                given: text.into(),
                allowed: "`ready`, `scheduled` or `running`",
            }),
        }
    }
}

/// The result of removing one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The job was removed and will not run. Contains its stored bytes.
    Removed(Bytes),
    /// The job is running and was not removed.
    Running,
    /// There is no such live job.
    Missing,
}

/// The number of jobs per state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStats {
    /// Jobs that are due and wait for a worker.
    pub ready: u64,
    /// Jobs that are not due yet, including retries.
    pub scheduled: u64,
    /// Reserved under a lease.
    pub running: u64,
    /// Dead letters.
    pub dead: u64,
    /// How long the oldest ready job has been due.
    pub oldest_ready: Option<Duration>,
}

/// A live job, as returned by [`Inspect::peek`] and [`Inspect::job`].
#[derive(Clone, Debug)]
pub struct JobInfo {
    /// The id of the job.
    pub id: JobId,
    /// The state of the job.
    pub state: JobState,
    /// The number of deliveries so far.
    pub attempts: u32,
    /// Time until the job is due or, if it is running, until its lease expires. Zero if that has
    /// passed.
    pub due_in: Duration,
    /// The error of the last run, if that has failed. A [release](super::Verdict::Release) with a
    /// delay clears it.
    pub last_error: Option<String>,
    /// The stored bytes.
    pub body: Bytes,
}

impl JobInfo {
    /// Returns whether the job has failed, and its retry is not due yet.
    pub(crate) fn waits_for_retry(&self) -> bool {
        self.state == JobState::Scheduled && self.last_error.is_some()
    }
}

/// A dead letter, as returned by [`Inspect::dead_letters`].
#[derive(Clone, Debug)]
pub struct DeadLetterInfo {
    /// The id of the job.
    pub id: JobId,
    /// The queue it was in.
    pub queue: QueueName,
    /// The reason.
    pub reason: DeadReason,
    /// The last error.
    pub error: String,
    /// The total number of deliveries.
    pub attempts: u32,
    /// When it was dead-lettered, in milliseconds since the Unix epoch.
    pub died_at: u64,
    /// The stored bytes, unchanged.
    pub body: Bytes,
}

/// The dead letters that a call applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// All dead letters of the queue.
    All,
    /// These ids. Missing ones are ignored.
    Ids(Vec<JobId>),
}

/// The part of a listing to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The maximum number of items to return.
    pub limit: usize,
    /// The [`Page::next`] of the previous page; `None` for the first page.
    pub after: Option<String>,
}

impl PageRequest {
    /// Requests the first page with up to `limit` items.
    #[must_use]
    pub fn first(limit: usize) -> Self {
        Self { limit, after: None }
    }
}

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The cursor of the next page; `None` on the last page.
    pub next: Option<String>,
}

/// The result of [`Inspect::peek_containing`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FilteredPage {
    /// The jobs that may contain the text.
    pub page: Page<JobInfo>,
    /// How many jobs were left out before the next page.
    pub skipped: u64,
}

impl FilteredPage {
    /// The size of the largest job that a backend should compare, in bytes. If it returns larger
    /// jobs unread, the limit of the page bounds the work of a call.
    pub const MAX_COMPARED: u32 = 16 * 1024;

    /// Creates the result.
    #[must_use]
    pub fn new(page: Page<JobInfo>, skipped: u64) -> Self {
        Self { page, skipped }
    }
}
