//! Checks with one call that the tracked jobs of a reservation have no outcome yet.
//!
//! This only saves calls. A job that has a record, or that this check misses, reads its record when it is admitted.

use std::{
    collections::HashSet,
    sync::{Arc, LazyLock},
};

use foldhash::fast::RandomState;
use memchr::memmem::Finder;

use super::outcome_key;
use crate::{
    driver::StateStore,
    worker::{run::Ready, shared::Shared},
};

/// The maximum number of records per call.
const CHUNK: usize = 1_000;

/// Passes jobs to the runners. Only tracked ones wait for the store.
pub(crate) fn start(shared: &Arc<Shared>, mut jobs: Vec<Ready>) {
    let mut tracked = Vec::new();
    if jobs.len() > 1 {
        let mut ids = HashSet::with_hasher(RandomState::default());
        // No call may contain a key twice.
        let is_read = |job: &mut Ready| seems_tracked(job) && ids.insert(job.running.lease().id);
        tracked.extend(jobs.extract_if(.., is_read));
    }
    shared.ready.add(jobs);
    if tracked.is_empty() {
        return;
    }
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        if let Some(store) = shared.queue.state_store() {
            shared
                .stop
                .run_until_cancelled(mark_new(store, &tracked))
                .await;
        }
        shared.ready.add(tracked);
    });
}

/// Does not decode the envelope, since that takes much longer.
fn seems_tracked(job: &Ready) -> bool {
    static FIELD: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new("\"tracked_for\""));
    FIELD.find(job.running.body()).is_some()
}

async fn mark_new(store: &dyn StateStore, jobs: &[Ready]) {
    for jobs in jobs.chunks(CHUNK) {
        let keys = jobs.iter().map(|job| outcome_key(job.running.lease().id));
        let Ok(records) = store.read(keys.collect()).await else {
            return;
        };
        for (job, record) in jobs.iter().zip(records) {
            if record.is_none() {
                job.running.mark_without_record();
            }
        }
    }
}
