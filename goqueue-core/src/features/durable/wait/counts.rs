//! Counts the jobs that wait for a signal or a child.

use std::collections::BTreeMap;

use super::record::{CALLER, WAITER, Waiter};
use crate::{
    error::Result,
    job::{JobId, QueueName},
    store::{Pages, Store, Versioned},
};

/// How many waiters of each kind are read. Their ids do not name their queues.
const MOST: usize = 2_000;
const PAGE: usize = 500;

/// The waiting jobs of all queues.
#[derive(Debug, Default)]
pub(crate) struct WaitCounts {
    /// The kind of each job's first waiter.
    jobs: BTreeMap<QueueName, BTreeMap<JobId, &'static str>>,
    /// Whether some waiters were not read.
    pub(crate) has_more: bool,
}

impl WaitCounts {
    pub(crate) async fn read(store: Store<'_>) -> Result<Self> {
        let mut counts = Self::default();
        for kind in [WAITER, CALLER] {
            let mut pages = Pages::of(PAGE);
            while pages.read < MOST / PAGE
                && let Some(records) = pages.next(|page| store.list(kind, page)).await?
            {
                for (key, record) in records {
                    if let Ok(Versioned { value, .. }) = Versioned::<Waiter>::decode(&key, &record)
                    {
                        let jobs = counts.jobs.entry(value.queue).or_default();
                        jobs.entry(value.job).or_insert(kind.name);
                    }
                }
            }

            counts.has_more |= !pages.is_done();
        }

        Ok(counts)
    }

    /// Returns how many jobs of a queue wait for a signal, and how many others for a child.
    pub(crate) fn of(&self, queue: &QueueName) -> (u64, u64) {
        let kinds = || self.jobs.get(queue).into_iter().flat_map(BTreeMap::values);
        let count = |kind| kinds().filter(|own| **own == kind).count() as u64;
        (count(WAITER.name), count(CALLER.name))
    }
}
