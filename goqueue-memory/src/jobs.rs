//! Jobs in the order of their ranks, which can also be found by id.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Deref,
    sync::OnceLock,
};

use goqueue_core::JobId;

use crate::queue::{Job, Rank};

#[derive(Debug, Default)]
pub(crate) struct Jobs {
    by_rank: BTreeMap<Rank, Box<Job>>,
    /// Built by the first lookup, so that programs without lookups do not pay for it.
    ids: OnceLock<BTreeSet<(JobId, Rank)>>,
}

impl Jobs {
    pub(crate) fn insert(&mut self, rank: Rank, job: Box<Job>) {
        if let Some(ids) = self.ids.get_mut() {
            ids.insert((job.id, rank));
        }
        self.by_rank.insert(rank, job);
    }

    pub(crate) fn remove(&mut self, rank: &Rank) -> Option<Box<Job>> {
        let job = self.by_rank.remove(rank)?;
        if let Some(ids) = self.ids.get_mut() {
            ids.remove(&(job.id, *rank));
        }
        Some(job)
    }

    pub(crate) fn remove_entry(&mut self, rank: &Rank) -> Option<(Rank, Box<Job>)> {
        Some((*rank, self.remove(rank)?))
    }

    /// Removes and returns the jobs below a rank.
    pub(crate) fn remove_below(&mut self, rank: &Rank) -> BTreeMap<Rank, Box<Job>> {
        self.ids.take();
        let others = self.by_rank.split_off(rank);
        mem::replace(&mut self.by_rank, others)
    }

    /// Returns the rank of the first job with this id.
    pub(crate) fn rank_of(&self, id: JobId) -> Option<Rank> {
        let all = || self.iter().map(|(rank, job)| (job.id, *rank)).collect();
        let (found, rank) = self
            .ids
            .get_or_init(all)
            .range((id, Rank::default())..)
            .next()?;
        (*found == id).then_some(*rank)
    }
}

impl Deref for Jobs {
    type Target = BTreeMap<Rank, Box<Job>>;

    fn deref(&self) -> &Self::Target {
        &self.by_rank
    }
}
