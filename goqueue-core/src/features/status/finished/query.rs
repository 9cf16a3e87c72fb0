//! Finds finished jobs. The store lists runs by one field, and the other filters are applied here.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::IntoFuture,
    sync::atomic::Ordering,
    time::SystemTime,
};

use futures_util::future::BoxFuture;

use super::{
    FinishedAttempt, FinishedJob, FinishedOutcome, MAX_ATTEMPTS,
    entry::{Runs, SNOOZED},
};
use crate::{
    driver::{Page, RunField, RunHead, RunPosition, StoredRun},
    error::{Error, Result},
    job::{JobId, QueueName, check_job_name, check_tag},
    queue::Queue,
    system::unix_millis,
};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 1_000;
/// The number of runs after which a page ends although it is not full.
const MAX_PASSED: usize = 20_000;
/// The number of runs of one job among which its end and its failures are looked for.
const MAX_SEARCHED: usize = 4_096;
/// The number of jobs whose runs one call reads.
pub(super) const CHUNK: usize = 100;
pub(super) const READ: &str = "read finished jobs";

/// A query for finished jobs, from [`Queue::finished`]. Awaiting it returns a page of those that
/// match all filters, the latest end first.
///
/// One filter uses an index: the id, else the tag, an outcome other than success, the name, or the
/// queue. For the other filters, a page scans up to 20,000 runs. So a page may be short or empty
/// although there is a next page.
///
/// # Errors
/// An invalid filter, limit or cursor, [`Error::Unsupported`] if there is no store for finished
/// jobs, or its error.
#[must_use = "the query runs when this is awaited"]
#[derive(Clone, Debug)]
pub struct FinishedQuery {
    handle: Queue,
    id: Option<JobId>,
    tag: Option<String>,
    name: Option<String>,
    queue: Option<String>,
    outcome: Option<FinishedOutcome>,
    since: u64,
    until: u64,
    limit: usize,
    after: Option<String>,
}

impl Queue {
    /// Begins a query for the finished jobs that workers with `finished.keep` have stored.
    ///
    /// ```
    /// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
    /// for job in queue.finished().tag("order:4711").await?.items {
    ///     println!("{} {} after {} attempts", job.name, job.outcome, job.attempts.len());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn finished(&self) -> FinishedQuery {
        FinishedQuery {
            handle: self.clone(),
            id: None,
            tag: None,
            name: None,
            queue: None,
            outcome: None,
            since: 0,
            until: RunPosition::MAX,
            limit: DEFAULT_LIMIT,
            after: None,
        }
    }

    /// Returns one finished job.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if there is no store for finished jobs, or its error.
    pub async fn finished_job(&self, id: JobId) -> Result<Option<FinishedJob>> {
        Ok(self.finished_jobs(&[id]).await?.pop())
    }

    /// Returns those of these jobs that have finished, sorted by id, with one call for 100.
    ///
    /// # Errors
    /// As for [`finished_job`](Self::finished_job).
    pub async fn finished_jobs(&self, ids: &[JobId]) -> Result<Vec<FinishedJob>> {
        let runs = self.runs_of(ids).await?;
        Ok(runs
            .into_iter()
            .filter_map(|runs| runs.into_job(self.codecs()))
            .collect())
    }

    /// Returns the stored attempts of a job, the oldest first, also if it still waits for a retry.
    ///
    /// # Errors
    /// As for [`finished_job`](Self::finished_job).
    pub async fn attempts_of(&self, id: JobId) -> Result<Vec<FinishedAttempt>> {
        let runs = self.runs_of(&[id]).await?.pop();
        Ok(runs.map(|runs| runs.attempts()).unwrap_or_default())
    }

    /// Returns how many runs this handle, its clones and their workers have not stored, since the
    /// store was away for too long.
    #[doc(hidden)]
    #[must_use]
    pub fn missed_finished(&self) -> u64 {
        self.finished_backend().missed.load(Ordering::Relaxed)
    }

    async fn runs_of(&self, ids: &[JobId]) -> Result<Vec<Runs>> {
        let jobs = self.last_runs(ids).await?;
        let runs = jobs
            .into_values()
            .map(|runs| Runs::new(runs, self.codecs()));
        Ok(runs.collect())
    }

    /// Returns the last runs of each job, among them its end and its last attempts.
    pub(super) async fn last_runs(&self, ids: &[JobId]) -> Result<BTreeMap<JobId, Vec<StoredRun>>> {
        let store = self.finished_store().await?;
        let mut ids = Vec::from_iter(BTreeSet::from_iter(ids.iter().copied()));
        let mut jobs = BTreeMap::<_, Vec<_>>::new();

        for most in [MAX_ATTEMPTS, MAX_SEARCHED / 16, MAX_SEARCHED] {
            for ids in ids.chunks(CHUNK.min(MAX_SEARCHED / most)) {
                jobs.extend(ids.iter().map(|id| (*id, Vec::new())));
                for run in self
                    .within_deadline(READ, store.read_runs(ids, most))
                    .await?
                {
                    jobs.entry(run.head.id).or_default().push(run);
                }
            }

            ids.retain(|id| {
                let outcomes = || jobs[id].iter().map(|run| run.head.outcome.as_str());
                // After an outage, one worker may add earlier attempts when another has already
                // added the end.
                let has_end = outcomes().any(|outcome| FinishedOutcome::of(outcome).is_some());
                let attempts = outcomes().filter(|outcome| *outcome != SNOOZED).count();
                outcomes().len() >= most && (!has_end || attempts < MAX_ATTEMPTS)
            });
        }

        jobs.retain(|_, runs| !runs.is_empty());
        Ok(jobs)
    }
}

impl FinishedQuery {
    /// Finds only the job with this id.
    pub fn id(mut self, id: JobId) -> Self {
        self.id = Some(id);
        self
    }

    /// Finds only jobs with this tag. A later call replaces it.
    pub fn tag(mut self, tag: impl fmt::Display) -> Self {
        self.tag = Some(tag.to_string());
        self
    }

    /// Finds only jobs with this name.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Finds only jobs of this queue.
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.queue = Some(queue.into());
        self
    }

    /// Finds only jobs that ended in this way.
    pub fn outcome(mut self, outcome: FinishedOutcome) -> Self {
        self.outcome = Some(outcome);
        self
    }

    /// Finds only jobs that ended at this time or later.
    pub fn since(mut self, time: impl Into<SystemTime>) -> Self {
        self.since = unix_millis(time.into());
        self
    }

    /// Finds only jobs that ended before this time.
    pub fn until(mut self, time: impl Into<SystemTime>) -> Self {
        self.until = unix_millis(time.into()).min(RunPosition::MAX);
        self
    }

    /// Sets the most jobs of the page: 1 to 1,000. The default is 50.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Continues after an earlier page, given its [`next`](Page::next).
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.after = Some(cursor.into());
        self
    }

    /// Validates the query. Returns the position before which its page begins.
    fn start(&self) -> Result<RunPosition> {
        self.tag.as_deref().map(check_tag).transpose()?;
        self.name.as_deref().map(check_job_name).transpose()?;
        self.queue.as_deref().map(QueueName::new).transpose()?;
        if !(1..=MAX_LIMIT).contains(&self.limit) {
            return Err(Error::InvalidSetting {
                setting: "limit",
                given: self.limit.to_string(),
                allowed: "1 to 1000",
            });
        }

        let end = RunPosition::new(self.until, 0);
        let Some(cursor) = &self.after else {
            return Ok(end);
        };

        let number = |text: &str| {
            text.parse()
                .ok()
                .filter(|number| *number <= RunPosition::MAX)
        };
        match cursor
            .split_once('-')
            .map(|(time, seq)| (number(time), number(seq)))
        {
            Some((Some(time), Some(seq))) => Ok(end.min(RunPosition::new(time, seq))),
            _ => Err(Error::Invalid {
                what: "cursor",
                given: cursor.clone(),
                allowed: "the `next` of an earlier page",
            }),
        }
    }

    /// Returns the filter that is likely to leave the fewest runs.
    fn index(&self) -> Option<(RunField, &str)> {
        let outcome = self
            .outcome
            .filter(|outcome| *outcome != FinishedOutcome::Succeeded);
        let filters = [
            (RunField::Tag, self.tag.as_deref()),
            (RunField::Outcome, outcome.map(FinishedOutcome::as_str)),
            (RunField::Name, self.name.as_deref()),
            (RunField::Queue, self.queue.as_deref()),
        ];

        filters
            .into_iter()
            .find_map(|(field, value)| Some((field, value?)))
    }

    fn matches(&self, name: &str, queue: &str, outcome: FinishedOutcome) -> bool {
        self.name.as_ref().is_none_or(|own| own == name)
            && self.queue.as_ref().is_none_or(|own| own == queue)
            && self.outcome.is_none_or(|own| own == outcome)
    }

    fn is_matching_end(&self, run: &RunHead) -> bool {
        FinishedOutcome::of(&run.outcome)
            .is_some_and(|end| self.matches(&run.name, &run.queue, end))
    }

    async fn run(self) -> Result<Page<FinishedJob>> {
        let queue = &self.handle;
        let mut before = self.start()?;

        if let Some(id) = self.id {
            let job = queue.finished_job(id).await?.filter(|job| {
                self.matches(&job.name, job.queue.as_str(), job.outcome)
                    && self.tag.as_ref().is_none_or(|tag| job.tags.contains(tag))
                    && (job.ended_at >= self.since && job.position < before)
            });
            let items = Vec::from_iter(job);
            return Ok(Page { items, next: None });
        }

        let store = queue.finished_store().await?;
        let mut items = Vec::new();
        let mut passed = 0;

        while items.len() < self.limit && passed < MAX_PASSED {
            // One extra run tells whether there is a next page.
            let asked = (self.limit + 1).max(passed * 4).min(MAX_LIMIT + 1);
            let list = store.list_runs(self.index(), before, asked);
            let mut runs = queue.within_deadline(READ, list).await?;
            runs.retain(|run| run.position.ended_at >= self.since);
            let is_last = runs.len() < asked;

            let mut runs = runs.into_iter();
            let mut ends = Vec::new();
            while items.len() + ends.len() < self.limit
                && let Some(run) = runs.next()
            {
                (before, passed) = (run.position, passed + 1);
                ends.extend(self.is_matching_end(&run).then_some(run));
            }

            let ids = Vec::from_iter(ends.iter().map(|run| run.id));
            let mut jobs = queue.finished_jobs(&ids).await?;
            // A job that has ended twice is listed at its later end.
            jobs.retain(|job| ends.iter().any(|run| run.position == job.position));
            jobs.sort_by_key(|job| std::cmp::Reverse(job.position));
            items.append(&mut jobs);

            if is_last && !runs.any(|run| self.is_matching_end(&run)) {
                return Ok(Page { items, next: None });
            }
        }

        let next = Some(format!("{}-{}", before.ended_at, before.seq));
        Ok(Page { items, next })
    }
}

impl IntoFuture for FinishedQuery {
    type Output = Result<Page<FinishedJob>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
