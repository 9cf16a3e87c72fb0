//! Priorities, and the calls for debouncing.

use async_trait::async_trait;
use goqueue_core::{
    JobId, Priority, QueueName, Result,
    driver::{Feature, KeySearch, ReadyPriorities, Routing},
    job::Route,
};

use crate::{
    MemoryDriver,
    queue::{Job, Queue, Rank},
};

impl Queue {
    /// Gives a waiting job the priority of its duplicate, if that is higher.
    pub(crate) fn raise(&mut self, id: JobId, duplicate: &[u8]) {
        let priority = Route::of(duplicate).priority;

        // The first lookup builds an index, which a program without priorities does not need.
        if priority == Priority::High
            || self.waiting.has_priorities()
            || self.blocked.has_priorities()
        {
            self.change_body(id, |body| Route::raised(body, priority));
        }
    }

    /// Replaces the body of a waiting job, which keeps its rank. Returns whether it has changed.
    pub(crate) fn change_body(
        &mut self,
        id: JobId,
        new: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> bool {
        let mut has_changed = false;
        for jobs in [&mut self.waiting, &mut self.blocked] {
            if let Some(rank) = jobs.rank_of(id)
                && let Some(body) = new(&jobs[&rank].body)
                && let Some(mut job) = jobs.remove(&rank)
            {
                job.body = body.into();
                jobs.insert(rank, job);
                has_changed = true;
            }
        }

        has_changed
    }

    fn search_keys(&self, search: &KeySearch<'_>) -> Vec<JobId> {
        let blocked = self.ordering_keys.get(search.ordering_key);
        // If no job is blocked, the job that the caller knows is the only job of this ordering key.
        let needs_scan = blocked.is_some_and(|jobs| !jobs.is_empty() || search.known.is_none());
        if !needs_scan {
            return Vec::new();
        }

        let is_wanted = |job: &Job| {
            job.ordering_key.as_deref() == Some(search.ordering_key) && search.matches(&job.body)
        };
        let all = [&self.waiting, &self.blocked, &self.running];
        let all = all.into_iter().flat_map(|jobs| jobs.values());
        all.filter(|job| is_wanted(job)).map(|job| job.id).collect()
    }

    /// Returns the first jobs of one priority that can be claimed.
    pub(crate) fn first_with(&self, priority: Priority, limit: usize) -> Vec<(Rank, JobId)> {
        let now = self.last_due();
        let mut ready = self.waiting.first_with(priority, now, limit);
        let mut expired = self.running.first_with(priority, now, limit);
        if !expired.is_empty() {
            ready.append(&mut expired);
            ready.sort_unstable();
            ready.truncate(limit);
        }

        ready
    }
}

#[async_trait]
impl Routing for MemoryDriver {
    fn supports(&self, feature: Feature) -> bool {
        matches!(
            feature,
            Feature::Groups | Feature::GroupLimits | Feature::Priorities | Feature::Replace
        )
    }

    async fn ready_priorities(&self, queue: &QueueName) -> Result<ReadyPriorities> {
        let mut store = self.store()?;
        let queue = store.queue(queue);
        let all = [Priority::High, Priority::Normal, Priority::Low];
        Ok(ReadyPriorities::new(
            all.map(|one| !queue.first_with(one, 1).is_empty()),
            false,
        ))
    }

    async fn key_holder(&self, queue: &QueueName, key: &str) -> Result<Option<JobId>> {
        Ok(self.store()?.queue(queue).holder(key))
    }

    async fn search_keys(&self, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
        Ok(self.store()?.queue(search.queue).search_keys(search))
    }

    async fn free_key(&self, queue: &QueueName, key: &str, holder: JobId) -> Result<()> {
        let mut store = self.store()?;
        let queue = store.queue(queue);
        if queue.holder(key) != Some(holder) {
            return Ok(());
        }

        queue.unique_keys.remove(key);
        for jobs in [&mut queue.waiting, &mut queue.blocked, &mut queue.running] {
            if let Some((rank, mut job)) = jobs
                .rank_of(holder)
                .and_then(|rank| jobs.remove_entry(&rank))
            {
                job.unique_key = None;
                jobs.insert(rank, job);
            }
        }

        Ok(())
    }
}
