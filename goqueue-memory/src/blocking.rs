//! Shows which jobs are blocked, and wakes the jobs of a group.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{Blocking, GroupCounts, ReadyCounts, Standing},
    job::GroupId,
};

use crate::{
    MemoryDriver,
    queue::{Job, Queue},
};

impl Job {
    /// Returns the group in which the job has a place.
    fn placed_in(&self) -> Option<GroupId> {
        self.has_place.then(|| Some(self.group()?.id))?
    }
}

impl Queue {
    /// Returns the jobs that are not blocked.
    fn unblocked(&self) -> impl Iterator<Item = &Job> {
        let jobs = self.running.values().chain(self.waiting.values());
        jobs.map(|job| &**job)
    }

    /// Returns the blocked jobs of a group. Skips the deleted jobs that are still in the group's
    /// list.
    fn blocked_in(&self, group: GroupId) -> impl Iterator<Item = &Job> {
        let ranks = self.groups.get(&group).into_iter();
        let ranks = ranks.flat_map(|group| &group.blocked);
        ranks.filter_map(|rank| self.blocked.get(rank).map(|job| &**job))
    }
}

#[async_trait]
impl Blocking for MemoryDriver {
    async fn ready_counts(&self, queue: &QueueName, held: &[GroupId]) -> Result<ReadyCounts> {
        let mut store = self.store()?;
        let queue = store.queue(queue);
        let due = ..=queue.last_due();

        let mut counts = ReadyCounts::new([0; 4], true);
        for (_, job) in queue.waiting.range(due).chain(queue.running.range(due)) {
            counts.free += 1;
            let is_held = !held.is_empty() && job.placed_in().is_some_and(|id| held.contains(&id));
            counts.held += u64::from(is_held);
        }

        for (_, job) in queue.blocked.range(due) {
            match job.ordering_key {
                Some(_) => counts.by_key += 1,
                None => counts.by_group += 1,
            }
        }

        Ok(counts)
    }

    async fn standing(&self, queue: &QueueName, id: JobId) -> Result<Option<Standing>> {
        let mut store = self.store()?;
        let queue = store.queue(queue);

        if let Some(rank) = queue.blocked.rank_of(id) {
            let key = &queue.blocked[&rank].ordering_key;
            if key.is_none() {
                return Ok(Some(Standing::BehindGroup));
            }
            let first = queue.unblocked().find(|job| job.ordering_key == *key);
            return Ok(Some(Standing::BehindKey(first.map(|job| job.id))));
        }

        let mut parts = [&queue.waiting, &queue.running].into_iter();
        let job = parts.find_map(|jobs| jobs.get(&jobs.rank_of(id)?));
        Ok(job.map(|job| {
            if job.has_place {
                Standing::Placed
            } else {
                Standing::Free
            }
        }))
    }

    async fn group_ids(&self, queue: &QueueName, most: usize) -> Result<(Vec<GroupId>, bool)> {
        let mut store = self.store()?;
        let groups = &store.queue(queue).groups;

        let others = groups.iter().skip(most);
        let with_blocked = others.filter(|(_, group)| !group.blocked.is_empty());
        let listed = groups.iter().take(most).chain(with_blocked.take(most));
        Ok((listed.map(|(id, _)| *id).collect(), groups.len() <= most))
    }

    async fn group_counts(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
        most: u64,
    ) -> Result<Vec<GroupCounts>> {
        let mut store = self.store()?;
        let queue = store.queue(queue);

        let count = |id: &GroupId| {
            let places = queue.groups.get(id).map_or(0, |group| group.places);
            let blocked = queue.blocked_in(*id).take(most as usize).count();
            GroupCounts::new(places.into(), blocked as u64, most)
        };
        Ok(groups.iter().map(count).collect())
    }

    async fn group_jobs(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
    ) -> Result<Vec<Option<Bytes>>> {
        let mut store = self.store()?;
        let queue = &*store.queue(queue);

        let body = |id: &GroupId| {
            let placed = || queue.unblocked().find(|job| job.placed_in() == Some(*id));
            let job = queue.blocked_in(*id).next().or_else(placed);
            job.map(|job| job.body.clone())
        };
        Ok(groups.iter().map(body).collect())
    }

    async fn wake_group(&self, queue: &QueueName, group: GroupId, _: Duration) -> Result<()> {
        let mut store = self.change([queue])?;
        let queue = store.queue(queue);

        let later = queue.waiting.range(queue.last_due()..).map(|(_, job)| job);
        let placed = later.filter(|job| job.placed_in() == Some(group));
        for id in Vec::from_iter(placed.map(|job| job.id)) {
            queue.run_now(id);
        }
        Ok(())
    }
}
