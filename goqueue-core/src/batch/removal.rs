//! Records the end of members that are removed from their queue, which no worker sees.
//!
//! The queue and the batch cannot be changed in one step. So a timer names the members first. If the caller is lost before
//! it has recorded their ends, the timer does that for those that are gone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BatchId, ledger::Ledger, marks::Mark, pages::FIRST_ADDED, timers::TIMER};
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
    let member = find_member(queue, name, id).await?;
    let member = member.map(|(batch, role)| (batch, role, id));
    let timer = Announced::new(queue, name, member).await?;
    let removal = inspect.remove(name, id).await?;
    if let Removal::Removed(body) = &removal {
        removed(queue, body).await?;
    }
    timer.withdraw().await;
    Ok(removal)
}

/// Returns the batch and role of a waiting job, if its id suggests that it has one.
async fn find_member(
    queue: &Queue,
    name: &QueueName,
    id: JobId,
) -> Result<Option<(BatchId, Role)>> {
    let of_id = BatchId::of_job(id).filter(|_| queue.optional_store().is_some());
    let Some((batch, role)) = of_id else {
        return Ok(None);
    };
    let ledger = Ledger::new(queue, batch);
    if ledger.head().await?.is_some() {
        return Ok(of_id);
    }
    // The id of a member of a fan-out has only a part of the id of that batch.
    if !matches!(role, Role::Member(FIRST_ADDED..)) {
        return Ok(None);
    }
    let found = ledger.look_up(name, id).await?;
    Ok(found.and_then(|info| member_in(&info.body)))
}

/// Returns the jobs whose removal ends a member of a batch. A surplus copy is none of them.
pub(super) async fn members_among(
    queue: &Queue,
    jobs: Vec<&Envelope>,
) -> Result<Vec<(BatchId, Role, JobId)>> {
    let (mut members, mut added) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for job in jobs {
        let Some(of) = &job.batch else { continue };
        members.push((of.id, of.role, job.id));
        if let Some(copy) = of.copy.as_ref().filter(|copy| copy.is_added()) {
            added.entry(of.id).or_default().push((copy.clone(), job.id));
        }
    }
    for (batch, copies) in added {
        let surplus = Ledger::new(queue, batch).surplus_among(copies).await?;
        members.retain(|(_, _, id)| !surplus.contains(id));
    }
    Ok(members)
}

/// Records the end of a job that was removed, if it belongs to a batch.
pub(crate) async fn removed(queue: &Queue, body: &[u8]) -> Result<()> {
    let job = Envelope::decode(body).ok();
    let member = members_among(queue, Vec::from_iter(&job)).await?.pop();
    let member = member.map(|(batch, role, _)| (batch, role));
    record(queue, member, Mark::Cancelled).await
}

/// Takes a job out of its batch, if it has one, because it has turned out to be a duplicate.
pub(crate) async fn duplicate(queue: &Queue, body: &[u8]) -> Result<()> {
    record(queue, member_in(body), Mark::Void).await
}

async fn record(queue: &Queue, member: Option<(BatchId, Role)>, mark: Mark) -> Result<()> {
    match member {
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
