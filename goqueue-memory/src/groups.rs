//! Limits the concurrency of groups. A group has as many *places* as its concurrency, and only a
//! job with a place may run.

use std::{collections::BTreeSet, mem, time::Duration};

use goqueue_core::job::{GroupId, GroupRoute, Route};

use crate::queue::{Job, Queue, Rank};

#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The number of jobs that have a place.
    pub(crate) places: u32,
    pub(crate) blocked: BTreeSet<Rank>,
}

impl Job {
    pub(crate) fn group(&self) -> Option<GroupRoute> {
        Route::of(&self.body)
            .group
            .filter(|_| self.ordering_key.is_none())
    }
}

impl Queue {
    /// Gives a due job a place in its group if it needs one, and returns the job. If no place is
    /// free, blocks the job and returns `None`.
    pub(crate) fn join_group(&mut self, rank: Rank, mut job: Box<Job>) -> Option<Box<Job>> {
        let Some(route) = job.group().filter(|_| !job.has_place) else {
            return Some(job);
        };

        let group = self.groups.entry(route.id).or_default();
        if group.places < route.concurrency && group.blocked.is_empty() {
            group.places += 1;
            job.has_place = true;
            return Some(job);
        }

        group.blocked.insert(rank);
        self.blocked.insert(rank, job);
        None
    }

    /// Frees the place of a job, if it has one.
    pub(crate) fn leave_group(&mut self, job: &mut Job) {
        if mem::take(&mut job.has_place)
            && let Some(route) = job.group()
            && let Some(group) = self.groups.get_mut(&route.id)
        {
            group.places -= 1;
            self.fill_group(route.id);
        }
    }

    /// Gives free places to blocked jobs, which join the end of the queue.
    fn fill_group(&mut self, id: GroupId) {
        let mut group = self.groups.remove(&id).unwrap_or_default();

        while let Some(rank) = group.blocked.first().copied() {
            let route = self.blocked.get(&rank).and_then(|job| job.group());
            if route.is_some_and(|route| group.places >= route.concurrency) {
                break;
            }

            group.blocked.pop_first();
            // The job may have been deleted while it was blocked.
            if let Some(mut job) = self.blocked.remove(&rank) {
                group.places += 1;
                job.has_place = true;
                let rank = self.rank(Duration::ZERO);
                self.waiting.insert(rank, job);
            }
        }

        if group.places > 0 {
            self.groups.insert(id, group);
        }
    }
}
