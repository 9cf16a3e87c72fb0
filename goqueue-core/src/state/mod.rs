//! What processes share besides jobs: paused queues, cancelled jobs, outcomes and schedules. All of it is
//! stored as records of a [`StateStore`], which is the backend itself, or another one (`state.url`).

mod workers;

use serde::de::DeserializeOwned;

use crate::{
    driver::{PageRequest, Record, RecordKey, StateStore},
    error::Result,
    queue::Queue,
    retry::TransientBackoff,
};

pub use crate::{
    attempts::FailedAttempt,
    control::{MAX_CANCELLED, Pause, PauseInfo},
    outcome::{Cancelled, JobDetails, JobRef, JobStatus, MAX_OUTPUT, Progress},
};
pub(crate) use crate::{
    store::{Versioned, encode, replace},
    system::now_millis as now,
};
pub use workers::WorkerInfo;
pub(crate) use workers::{REPORT_INTERVAL, reports, store_time, worker_key};

/// Reads one record.
pub(crate) async fn read<T: DeserializeOwned>(
    store: &dyn StateStore,
    key: &RecordKey,
) -> Result<Option<Versioned<T>>> {
    let record = store.read(vec![key.clone()]).await?.pop().flatten();
    record
        .map(|record| Versioned::decode(key, &record))
        .transpose()
}

/// Reads all records of a kind that never expire.
pub(crate) async fn read_all(
    store: &dyn StateStore,
    kind: &'static str,
) -> Result<Vec<(String, Record)>> {
    let (mut records, mut after) = (Vec::new(), None);
    loop {
        let page = store.list(kind, PageRequest { limit: 100, after }).await?;
        records.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok(records);
        }
    }
}

/// Waits before another conditional write, from 10 ms up to a second, so that competing writers spread out.
pub(crate) async fn after_conflict(backoff: &mut TransientBackoff) {
    tokio::time::sleep(backoff.next_pause() / 5).await;
}

impl Queue {
    /// Returns the store of the backend or the one that is configured as `state.url`.
    ///
    /// # Errors
    /// [`Error::Unsupported`] with the name of the feature that needs it.
    pub(crate) fn state(&self, feature: &'static str) -> Result<&dyn StateStore> {
        self.state_store().ok_or_else(|| self.unsupported(feature))
    }
}
