//! Jobs in the order of their ranks, which can also be found by id. `queue.rs` defines `Rank`.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::{Bound, Deref},
    sync::OnceLock,
};

use goqueue_core::{JobId, Priority, job::Route};

use crate::queue::{Job, Rank};

#[derive(Debug, Default)]
pub(crate) struct Jobs {
    by_rank: BTreeMap<Rank, Box<Job>>,
    /// Built by the first lookup, so that programs without lookups do not pay for it.
    ids: OnceLock<BTreeSet<(JobId, Rank)>>,
    /// Built when the first job with a high or low priority is inserted, and maintained from then
    /// on.
    by_priority: Option<BTreeMap<(u8, Rank), JobId>>,
}

impl Jobs {
    pub(crate) fn insert(&mut self, rank: Rank, job: Box<Job>) {
        if let Some(ids) = self.ids.get_mut() {
            ids.insert((job.id, rank));
        }

        if self.by_priority.is_some() || steps(&job) > 0 {
            let jobs = self.by_rank.iter();
            let all = || {
                jobs.map(|(rank, job)| ((steps(job), *rank), job.id))
                    .collect()
            };
            self.by_priority
                .get_or_insert_with(all)
                .insert((steps(&job), rank), job.id);
        }

        self.by_rank.insert(rank, job);
    }

    pub(crate) fn remove(&mut self, rank: &Rank) -> Option<Box<Job>> {
        let job = self.by_rank.remove(rank)?;

        if let Some(ids) = self.ids.get_mut() {
            ids.remove(&(job.id, *rank));
        }
        if let Some(all) = &mut self.by_priority {
            all.remove(&(steps(&job), *rank));
        }

        Some(job)
    }

    pub(crate) fn remove_entry(&mut self, rank: &Rank) -> Option<(Rank, Box<Job>)> {
        Some((*rank, self.remove(rank)?))
    }

    /// Removes and returns the jobs below a rank.
    pub(crate) fn remove_below(&mut self, rank: &Rank) -> BTreeMap<Rank, Box<Job>> {
        self.ids.take();
        if let Some(all) = &mut self.by_priority {
            all.retain(|(_, other), _| other >= rank);
        }

        let others = self.by_rank.split_off(rank);
        mem::replace(&mut self.by_rank, others)
    }

    pub(crate) fn has_priorities(&self) -> bool {
        self.by_priority.is_some()
    }

    /// Returns the first jobs of a priority, up to the rank `last`.
    pub(crate) fn first_with(
        &self,
        priority: Priority,
        last: Rank,
        limit: usize,
    ) -> Vec<(Rank, JobId)> {
        match (&self.by_priority, priority.steps()) {
            (Some(all), steps) => {
                let jobs = all.range((steps, Rank::default())..=(steps, last));
                jobs.take(limit)
                    .map(|((_, rank), id)| (*rank, *id))
                    .collect()
            }
            (None, 0) => {
                let jobs = self.range(..=last).take(limit);
                jobs.map(|(rank, job)| (*rank, job.id)).collect()
            }
            (None, _) => Vec::new(),
        }
    }

    /// Returns the rank of the first job with this id.
    pub(crate) fn rank_of(&self, id: JobId) -> Option<Rank> {
        self.rank_from(id, Bound::Included((id, Rank::default())))
    }

    /// Returns the rank of the first job with this id that comes after `rank`.
    pub(crate) fn rank_after(&self, id: JobId, rank: Rank) -> Option<Rank> {
        self.rank_from(id, Bound::Excluded((id, rank)))
    }

    fn rank_from(&self, id: JobId, from: Bound<(JobId, Rank)>) -> Option<Rank> {
        let all = || self.iter().map(|(rank, job)| (job.id, *rank)).collect();
        let ids = self.ids.get_or_init(all);
        let (found, rank) = ids.range((from, Bound::Unbounded)).next()?;
        (*found == id).then_some(*rank)
    }
}

fn steps(job: &Job) -> u8 {
    Route::of(&job.body).priority.steps()
}

impl Deref for Jobs {
    type Target = BTreeMap<Rank, Box<Job>>;

    fn deref(&self) -> &Self::Target {
        &self.by_rank
    }
}
