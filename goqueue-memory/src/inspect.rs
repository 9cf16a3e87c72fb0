//! Administration: counts, lists and changes jobs and dead letters. `queue.rs` defines `Rank`.

use std::{
    collections::{VecDeque, btree_map::Range},
    ops::Bound::{Excluded, Included, Unbounded},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    driver::{
        Blocking, DeadLetterInfo, Inspect, JobInfo, JobState, Page, PageRequest, QueueStats,
        Removal, Selection,
    },
};

use crate::{
    MemoryDriver,
    queue::{Dead, Job, Queue, Rank},
};

/// Administration, as [`Inspect`] describes it.
impl Queue {
    /// Returns the number of jobs per state.
    #[must_use]
    pub fn stats(&self) -> QueueStats {
        let jobs = |state| self.in_state(state, Rank::default());
        let count = |state| jobs(state).map(Iterator::count).sum::<usize>() as u64;
        let oldest = jobs(JobState::Ready).filter_map(|mut jobs| jobs.next());

        QueueStats {
            ready: count(JobState::Ready),
            scheduled: count(JobState::Scheduled),
            running: count(JobState::Running),
            dead: self.dead.len() as u64,
            oldest_ready: oldest
                .map(|((due, _), _)| self.now.saturating_sub(Duration::from_nanos(*due)))
                .max(),
        }
    }

    /// Returns the jobs in one state with a rank above `after`, each part in the order of ranks.
    fn in_state(
        &self,
        state: JobState,
        after: Rank,
    ) -> impl Iterator<Item = Range<'_, Rank, Box<Job>>> {
        let now = self.last_due();
        let due = (Excluded(after.min(now)), Included(now));
        let later = (Excluded(after.max(now)), Unbounded);

        let (parts, range) = match state {
            JobState::Ready => (vec![&self.waiting, &self.blocked, &self.running], due),
            JobState::Scheduled => (vec![&self.waiting, &self.blocked], later),
            JobState::Running => (vec![&self.running], later),
        };
        parts.into_iter().map(move |jobs| jobs.range(range))
    }

    /// Returns jobs in one state. Those of one priority are in the order they will run.
    ///
    /// # Errors
    /// If `page.after` is not the `next` of another page.
    pub fn peek(&self, state: JobState, page: &PageRequest) -> Result<Page<JobInfo>> {
        let after = page
            .after
            .as_deref()
            .map_or(Ok(Rank::default()), parse_cursor)?;

        let parts = self.in_state(state, after);
        let jobs = parts.flat_map(|jobs| jobs.take(page.limit.saturating_add(1)));
        let mut jobs: Vec<_> = jobs.collect();
        jobs.sort_unstable_by_key(|(rank, _)| *rank);

        Ok(paged(
            jobs,
            page.limit,
            |rank, job| self.job_info(state, *rank, job),
            |(at, number)| format!("{at}.{number}"),
        ))
    }

    fn job_info(&self, state: JobState, (at, _): Rank, job: &Job) -> JobInfo {
        JobInfo {
            id: job.id,
            state,
            attempts: job.attempts,
            due_in: self.until(at),
            last_error: job.last_error.clone(),
            body: job.body.clone(),
        }
    }

    /// Returns one live job. If the job was stored twice, prefers the running copy.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<JobInfo> {
        if let Some(rank) = self.running.rank_after(id, self.last_due()) {
            return Some(self.job_info(JobState::Running, rank, self.running.get(&rank)?));
        }

        let parts = [&self.waiting, &self.blocked, &self.running];
        parts.into_iter().find_map(|jobs| {
            let rank = jobs.rank_of(id)?;
            let state = if rank > self.last_due() {
                JobState::Scheduled
            } else {
                JobState::Ready
            };
            Some(self.job_info(state, rank, jobs.get(&rank)?))
        })
    }

    /// Makes each copy of a job due now. Returns false if none is scheduled.
    pub(crate) fn run_now(&mut self, id: JobId) -> bool {
        let mut has_changed = false;
        while self.run_copy_now(id) {
            has_changed = true;
        }
        has_changed
    }

    fn run_copy_now(&mut self, id: JobId) -> bool {
        let now = self.last_due();
        for jobs in [&mut self.waiting, &mut self.blocked] {
            let later = jobs.rank_after(id, now);
            let Some(((_, number), job)) = later.and_then(|rank| jobs.remove_entry(&rank)) else {
                continue;
            };

            if let Some(key) = &job.ordering_key
                && let Some(blocked) = self.ordering_keys.get_mut(key)
                && let Ok(at) = blocked.binary_search_by_key(&number, |(_, number)| *number)
            {
                blocked[at].0 = now.0;
            }

            jobs.insert((now.0, number), job);
            return true;
        }

        false
    }

    /// Deletes one job with all its copies and frees its keys, unless it is running.
    pub fn remove(&mut self, id: JobId) -> Removal {
        self.remove_copies(id, false)
    }

    fn remove_copies(&mut self, id: JobId, keeps_hold: bool) -> Removal {
        if self.running.rank_after(id, self.last_due()).is_some() {
            return Removal::Running;
        }

        let mut removal = Removal::Missing;
        while let Some(body) = self.remove_copy(id, keeps_hold) {
            removal = Removal::Removed(body);
        }
        removal
    }

    fn remove_copy(&mut self, id: JobId, keeps_hold: bool) -> Option<Bytes> {
        let mut job = if let Some(rank) = self.waiting.rank_of(id) {
            self.waiting.remove(&rank)
        } else if let Some(rank) = self.blocked.rank_of(id) {
            let mut job = self.blocked.remove(&rank);
            // A blocked job blocks no other job. Take its ordering key, so that `free_keys` does
            // not unblock the next job.
            if let Some(key) = job.as_mut().and_then(|job| job.ordering_key.take())
                && let Some(blocked) = self.ordering_keys.get_mut(&key)
                && let Ok(at) = blocked.binary_search_by_key(&rank.1, |(_, number)| *number)
            {
                blocked.remove(at);
            }
            job
        } else if let Some(rank) = self.running.rank_of(id) {
            self.leases.remove(&rank.1);
            self.running.remove(&rank)
        } else {
            None
        }?;

        self.leave_group(&mut job);
        self.free_keys(&job);

        // Like a purge, a removal frees the unique key even if the key has a hold.
        if let Some(key) = &job.unique_key
            && !keeps_hold
        {
            self.unique_keys.remove(key);
        }

        Some(job.body)
    }

    /// Returns dead letters, oldest job first.
    ///
    /// # Errors
    /// If `page.after` is not the `next` of another page.
    pub fn dead_letters(&self, page: &PageRequest) -> Result<Page<DeadLetterInfo>> {
        let after = page.after.as_deref().map(str::parse::<JobId>).transpose()?;
        let dead = self
            .dead
            .range((after.map_or(Unbounded, Excluded), Unbounded));
        let dead = dead.take(page.limit.saturating_add(1)).collect();

        let info = |_: &JobId, dead: &Dead| self.info(dead);
        Ok(paged(dead, page.limit, info, JobId::to_string))
    }

    /// Returns dead letters, newest job first.
    fn newest_dead_letters(&self, page: &PageRequest) -> Result<Page<DeadLetterInfo>> {
        let after = page.after.as_deref().map(str::parse::<JobId>).transpose()?;
        let dead = self
            .dead
            .range((Unbounded, after.map_or(Unbounded, Excluded)));
        let dead = dead.rev().take(page.limit.saturating_add(1)).collect();

        let info = |_: &JobId, dead: &Dead| self.info(dead);
        Ok(paged(dead, page.limit, info, JobId::to_string))
    }

    pub(crate) fn info(&self, dead: &Dead) -> DeadLetterInfo {
        DeadLetterInfo {
            id: dead.job.id,
            queue: self.name.clone(),
            reason: dead.reason,
            error: dead.error.clone(),
            attempts: dead.job.attempts,
            died_at: dead.died_at.as_millis().try_into().unwrap_or(u64::MAX),
            body: dead.job.body.clone(),
        }
    }

    /// Makes dead letters ready again, as new jobs. Returns how many.
    pub fn requeue_dead(&mut self, which: Selection) -> u64 {
        let mut requeued = 0;
        for id in self.selected(which) {
            let Some(dead) = self.dead.remove(&id) else {
                continue;
            };

            let key = dead.job.unique_key.as_ref();
            let holder = key.and_then(|key| self.unique_keys.get(key));
            if holder.is_some_and(|holder| holder.is_live) {
                self.dead.insert(id, dead);
                continue;
            }

            let attempts = 0;
            let lost = 0;
            let job = Job {
                attempts,
                lost,
                ..*dead.job
            };
            self.add(Box::new(job), Duration::ZERO, Duration::ZERO);
            requeued += 1;
        }

        requeued
    }

    /// Deletes dead letters. Returns how many.
    pub fn delete_dead(&mut self, which: Selection) -> u64 {
        let ids = self.selected(which).into_iter();
        ids.filter_map(|id| self.dead.remove(&id)).count() as u64
    }

    fn selected(&self, which: Selection) -> Vec<JobId> {
        match which {
            Selection::All => self.dead.keys().copied().collect(),
            Selection::Ids(mut ids) => {
                ids.sort_unstable();
                ids
            }
        }
    }

    /// Deletes all jobs that are not running and frees their keys. Returns how many.
    pub fn purge(&mut self) -> u64 {
        let now = self.last_due();
        let mut removed = self.running.remove_below(&now);
        for jobs in [&mut self.waiting, &mut self.blocked] {
            removed.append(&mut jobs.remove_below(&(u64::MAX, u64::MAX)));
        }

        self.leases.retain(|_, until| now.0 < *until);
        for key in removed.values().filter_map(|job| job.unique_key.as_ref()) {
            self.unique_keys.remove(key);
        }

        let keys = self
            .running
            .values()
            .filter_map(|job| job.ordering_key.clone());
        self.ordering_keys = keys.map(|key| (key, VecDeque::new())).collect();

        removed.values_mut().for_each(|job| self.leave_group(job));
        removed.len() as u64
    }
}

/// Returns the first `limit` items, and a cursor if there are more.
fn paged<K, V, T>(
    mut found: Vec<(&K, &V)>,
    limit: usize,
    info: impl Fn(&K, &V) -> T,
    cursor: impl Fn(&K) -> String,
) -> Page<T> {
    let has_more = found.len() > limit;
    found.truncate(limit);

    let last = found.last().filter(|_| has_more);
    Page {
        next: last.map(|(key, _)| cursor(key)),
        items: found
            .into_iter()
            .map(|(key, value)| info(key, value))
            .collect(),
    }
}

/// Parses the cursor of a page of jobs: the two parts of a rank.
fn parse_cursor(text: &str) -> Result<Rank> {
    let parts: Result<Vec<u64>, _> = text.split('.').map(str::parse).collect();
    match parts.as_deref() {
        Ok([at, number]) => Ok((*at, *number)),
        _ => Err(Error::Invalid {
            what: "page cursor",
            given: text.into(),
            allowed: "the `next` of the previous page",
        }),
    }
}

#[async_trait]
impl Inspect for MemoryDriver {
    fn blocking(&self) -> Option<&dyn Blocking> {
        Some(self)
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        Ok(self.store()?.queues())
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        Ok(self.store()?.queue(queue).stats())
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        self.store()?.queue(queue).peek(state, &page)
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        Ok(self.store()?.queue(queue).job(id))
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let mut store = self.change([queue])?;
        let queue = store.queue(queue);
        Ok(ids.iter().filter(|id| queue.run_now(**id)).count() as u64)
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        Ok(self.change([queue])?.queue(queue).remove(id))
    }

    async fn remove_keeping_hold(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        Ok(self.change([queue])?.queue(queue).remove_copies(id, true))
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.store()?.queue(queue).dead_letters(&page)
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.store()?.queue(queue).newest_dead_letters(&page)
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        let mut store = self.store()?;
        let queue = store.queue(queue);
        Ok(queue.dead.get(&id).map(|dead| queue.info(dead)))
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        Ok(self.change([queue])?.queue(queue).requeue_dead(which))
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        Ok(self.store()?.queue(queue).delete_dead(which))
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        Ok(self.store()?.queue(queue).purge())
    }
}
