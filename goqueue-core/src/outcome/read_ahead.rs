//! Checks with one call that the tracked jobs of a reservation have no outcome yet.
//!
//! This only saves calls. A job that has a record, or that this check misses, reads its record when it is admitted. The check
//! comes before the runners, so that jobs which do not wait never become a task.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use foldhash::fast::RandomState;

use futures_util::FutureExt;

use super::outcome_key;
use crate::{
    context::{Attachment, JobContext},
    store::Store,
    worker::{
        Ready, Shared,
        hooks::{BeforeClaim, BeforeRun, Check},
    },
};

/// After this many jobs without a tracked one, the check ends until the next one runs. It decodes envelopes in the one task
/// that fetches, which the runners would do in parallel.
const MAX_UNTRACKED: u32 = 256;

/// Marks a job for which the store had neither outcome nor progress when it got its slot.
#[derive(Debug)]
pub(super) struct WithoutRecord;

impl Attachment for WithoutRecord {}

#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    /// The number of jobs that were looked at since a tracked one has run.
    untracked: AtomicU32,
}

impl BeforeClaim for ReadAhead {
    fn prepare(&self, shared: &Arc<Shared>, jobs: &mut Vec<Ready>) {
        if self.untracked.load(Relaxed) >= MAX_UNTRACKED || shared.is_store_away() {
            return;
        }
        self.untracked.fetch_add(jobs.len() as u32, Relaxed);
        let mut ids = HashSet::with_hasher(RandomState::default());
        // No call may contain a key twice.
        let is_read = |Ready { running, .. }: &mut Ready| {
            running
                .envelope()
                .is_ok_and(|job| job.tracked_for.is_some())
                && ids.insert(running.lease().id)
        };
        let tracked = Vec::from_iter(jobs.extract_if(.., is_read));
        if tracked.is_empty() {
            return;
        }
        self.untracked.store(0, Relaxed);
        let shared = Arc::clone(shared);
        let task = async move {
            if let Some(store) = shared.patient.optional_store() {
                shared
                    .stop
                    .run_until_cancelled(mark_new(store, &tracked))
                    .await;
            }
            shared.start(tracked);
        };
        tokio::spawn(task.boxed());
    }
}

impl BeforeRun for ReadAhead {
    fn check<'a>(&'a self, _: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        if job.envelope().tracked_for.is_some() {
            self.untracked.store(0, Relaxed);
        }
        None
    }
}

async fn mark_new(store: Store<'_>, jobs: &[Ready]) {
    let keys = Vec::from_iter(jobs.iter().map(|job| outcome_key(job.running.lease().id)));
    for (job, record) in jobs.iter().zip(store.read(&keys).await.unwrap_or_default()) {
        if record.is_none() {
            job.running.attachments.add(Box::new(WithoutRecord));
        }
    }
}
