//! Records the end of members that are removed from their queue, which no worker sees.
//!
//! The queue and the batch cannot be changed in one step. So a timer names the members first. If the caller is lost before
//! it has recorded their ends, the timer does that for those that are gone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BatchId, ledger::Ledger, marks::Mark, timers::TIMER};
use crate::{
    driver::{Inspect, PageRequest, RecordKey, Removal},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    queue::Queue,
    store::Store,
};

/// Jobs of one batch that a caller is about to remove.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Removing {
    queue: QueueName,
    jobs: Vec<(Role, JobId)>,
}

/// The timers of a removal in progress.
pub(super) struct Announced(Vec<(Ledger, RecordKey, Removing)>);

pub(crate) fn member_in(body: &[u8]) -> Option<(BatchId, Role)> {
    Envelope::decode(body)
        .ok()?
        .batch
        .map(|of| (of.id, of.role))
}

/// Removes a waiting job, and records its end if it belongs to a batch.
pub(crate) async fn remove(
    queue: &Queue,
    inspect: &dyn Inspect,
    name: &QueueName,
    id: JobId,
) -> Result<Removal> {
    let mut timer = Announced(Vec::new());
    if let Some((batch, role)) = BatchId::of_job(id).filter(|_| queue.optional_store().is_some())
        && Ledger::new(queue, batch).head().await?.is_some()
    {
        timer = Announced::new(queue, name, [(batch, role, id)]).await?;
    }
    let removal = inspect.remove(name, id).await?;
    if let Removal::Removed(body) = &removal {
        removed(queue, body).await?;
    }
    timer.withdraw().await;
    Ok(removal)
}

/// Records the end of a job that was removed, if it belongs to a batch.
pub(crate) async fn removed(queue: &Queue, body: &[u8]) -> Result<()> {
    record(queue, body, Mark::Cancelled).await
}

/// Takes a job out of its batch, if it has one, because it has turned out to be a duplicate.
pub(crate) async fn duplicate(queue: &Queue, body: &[u8]) -> Result<()> {
    record(queue, body, Mark::Void).await
}

async fn record(queue: &Queue, body: &[u8], mark: Mark) -> Result<()> {
    match member_in(body) {
        Some((batch, role)) => {
            Ledger::new(queue, batch)
                .record(&[(role, mark)], false)
                .await
        }
        None => Ok(()),
    }
}

/// Returns whether any batch or workflow is kept. Each has a timer.
pub(crate) async fn has_batches(store: Store<'_>) -> Result<bool> {
    let timers = store.list(TIMER, PageRequest::first(1)).await?;
    Ok(!timers.items.is_empty() || timers.next.is_some())
}

impl Announced {
    /// Sets a timer for each batch of these members.
    pub(super) async fn new(
        queue: &Queue,
        name: &QueueName,
        members: impl IntoIterator<Item = (BatchId, Role, JobId)>,
    ) -> Result<Self> {
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for (batch, role, id) in members {
            batches.entry(batch).or_default().push((role, id));
        }
        let mut timers = Vec::new();
        for (batch, jobs) in batches {
            let (ledger, queue) = (Ledger::new(queue, batch), name.clone());
            let removing = Removing { queue, jobs };
            let timer = ledger.check_removal_soon(removing.clone()).await?;
            timers.push((ledger, timer, removing));
        }
        Ok(Self(timers))
    }

    /// Records the ends. Unless `has_all` were removed, it looks each job up.
    pub(super) async fn record(self, has_all: bool) -> Result<()> {
        for (ledger, _, removing) in &self.0 {
            ledger.record_removal(removing, has_all).await?;
        }
        self.withdraw().await;
        Ok(())
    }

    pub(super) async fn withdraw(self) {
        for (ledger, timer, _) in self.0 {
            ledger.stop_timer(timer).await;
        }
    }
}

impl Ledger {
    /// Records as cancelled the jobs that are in no queue. Those that have ended in another way keep their marks. Where jobs
    /// cannot be looked up, one that is still there is dropped when it is delivered again.
    pub(super) async fn record_removal(&self, removing: &Removing, has_all: bool) -> Result<()> {
        let mut ends = Vec::new();
        for (role, id) in &removing.jobs {
            if has_all || self.look_up(&removing.queue, *id).await?.is_none() {
                ends.push((*role, Mark::Cancelled));
            }
        }
        self.record(&ends, !has_all).await
    }
}
