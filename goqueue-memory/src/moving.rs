//! Moves waiting jobs to another queue.

use std::{collections::BTreeMap, iter::successors, time::Duration};

use goqueue_core::{JobId, QueueName, driver::MovedJob};

use crate::{
    queue::{Job, Queue, Rank},
    store::Store,
};

/// A job on its way, with its delay and the end of the hold of its unique key.
type Moving = (Job, Duration, Duration);

impl Store {
    /// Moves all of these jobs, or none.
    pub(crate) fn move_jobs(
        &mut self,
        from: &QueueName,
        to: &QueueName,
        jobs: &[MovedJob],
    ) -> bool {
        let Some(moving) = self.queue(from).copies_for(to, jobs) else {
            return false;
        };

        let target = self.queue(to);
        let mut keys = moving
            .iter()
            .filter_map(|(job, ..)| job.unique_key.as_ref());
        if keys.any(|key| target.holder(key).is_some()) {
            return false;
        }

        for (job, delay, held_until) in moving {
            target.add(Box::new(job), delay, held_until);
        }
        for job in jobs.iter().rev() {
            self.queue(from).remove(job.id);
        }

        true
    }
}

impl Queue {
    /// Returns the jobs as they are added to the target, in order. Returns `None` if one of them
    /// has to stay.
    fn copies_for(&self, to: &QueueName, jobs: &[MovedJob]) -> Option<Vec<Moving>> {
        let mut all = Vec::new();
        let mut by_key = BTreeMap::<&str, usize>::new();

        for moved in jobs {
            let copies = self.waiting_copies(moved.id)?;
            for (rank, job, is_blocked) in copies {
                if let Some(key) = &job.ordering_key {
                    *by_key.entry(key).or_default() += 1;
                }

                let copy = Job {
                    attempts: job.attempts,
                    lost: job.lost + u32::from(self.running.contains_key(&rank)),
                    ordering_key: job.ordering_key.clone(),
                    unique_key: job.unique_key.clone(),
                    last_error: job.last_error.clone(),
                    ..Job::new(job.id, moved.renamed(&job.body, &self.name, to)?.into())
                };
                let holder = job
                    .unique_key
                    .as_ref()
                    .and_then(|key| self.unique_keys.get(key));
                let held_until = holder.map_or(Duration::ZERO, |holder| holder.until);

                // Blocked jobs come last, in the order of their numbers.
                let order = is_blocked.then_some(rank.1);
                all.push((order, (copy, self.until(rank.0), held_until)));
            }
        }

        // All jobs of an ordering key have to move together: its first job, and the blocked jobs.
        let size_of = |key: &str| self.ordering_keys.get(key).map(|blocked| blocked.len() + 1);
        let has_whole_keys = by_key
            .into_iter()
            .all(|(key, jobs)| size_of(key) == Some(jobs));

        all.sort_by_key(|(order, _)| *order);
        has_whole_keys.then(|| Vec::from_iter(all.into_iter().map(|(_, job)| job)))
    }

    /// Returns the copies of a job and whether each is blocked, unless it is missing or running.
    fn waiting_copies(&self, id: JobId) -> Option<Vec<(Rank, &Job, bool)>> {
        let mut copies = Vec::new();
        for (jobs, is_blocked) in [
            (&self.waiting, false),
            (&self.running, false),
            (&self.blocked, true),
        ] {
            let ranks = successors(jobs.rank_of(id), |rank| jobs.rank_after(id, *rank));
            copies.extend(ranks.map(|rank| (rank, &*jobs[&rank], is_blocked)));
        }

        let is_running = self.running.rank_after(id, self.last_due()).is_some();
        (!is_running && !copies.is_empty()).then_some(copies)
    }
}
