//! Stores, lists and deletes the runs of finished jobs.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use goqueue_core::{
    JobId, Result,
    driver::{FinishedStore, RunField, RunHead, RunPosition, StoredRun},
};

use crate::MemoryDriver;

/// A field with its value; `None` for the list of all runs.
type Listing = Option<(RunField, String)>;

/// The runs of a store, as [`FinishedStore`] describes them.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    by_seq: BTreeMap<u64, StoredRun>,
    by_job: BTreeSet<(JobId, u64)>,
    listed: BTreeSet<(Listing, RunPosition)>,
    last: u64,
}

fn listings(run: &StoredRun) -> impl Iterator<Item = (Listing, RunPosition)> {
    let fields = run
        .fields()
        .map(|(field, value)| Some((field, value.into())));
    fields
        .chain([None])
        .map(|listing| (listing, run.head.position))
}

impl Runs {
    fn before(
        &self,
        listing: Listing,
        end: RunPosition,
    ) -> impl DoubleEndedIterator<Item = RunPosition> {
        let start = (listing.clone(), RunPosition::new(0, 0));
        self.listed.range(start..(listing, end)).map(|(_, at)| *at)
    }
}

#[async_trait]
impl FinishedStore for MemoryDriver {
    async fn add_runs(&self, new: &[StoredRun]) -> Result<()> {
        let runs = &mut self.store()?.runs;
        for mut run in new.iter().cloned() {
            runs.last += 1;
            run.head.position.seq = runs.last;
            runs.by_job.insert((run.head.id, runs.last));
            runs.listed.extend(listings(&run));
            runs.by_seq.insert(runs.last, run);
        }

        Ok(())
    }

    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>> {
        let runs = &self.store()?.runs;
        let listing = with.map(|(field, value)| (field, value.into()));
        let found = runs.before(listing, before).rev().take(limit);
        Ok(found.map(|at| runs.by_seq[&at.seq].head.clone()).collect())
    }

    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>> {
        let runs = &self.store()?.runs;
        let of_job = |id: &JobId| {
            runs.by_job
                .range((*id, 0)..(*id, u64::MAX))
                .rev()
                .take(most)
        };

        let found = jobs.iter().flat_map(of_job);
        Ok(found.map(|(_, seq)| runs.by_seq[seq].clone()).collect())
    }

    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>> {
        let runs = &self.store()?.runs;
        let old = runs.before(None, RunPosition::new(ended_before, 0));
        let surplus = runs.by_seq.range(..=runs.last.saturating_sub(keep));
        let surplus = surplus.map(|(_, run)| run.head.position).take(limit);
        Ok(old.take(limit).chain(surplus).collect())
    }

    async fn delete_runs(&self, positions: &[RunPosition]) -> Result<u64> {
        let runs = &mut self.store()?.runs;
        let mut deleted = 0;

        for at in positions {
            if let Some(run) = runs.by_seq.remove(&at.seq) {
                runs.by_job.remove(&(run.head.id, at.seq));
                for listing in listings(&run) {
                    runs.listed.remove(&listing);
                }
                deleted += 1;
            }
        }

        Ok(deleted)
    }
}
