//! Records the end of members that are removed from their queue, which no worker sees.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{BatchId, ledger::Ledger, marks::Mark, timers::TIMER};
use crate::{
    driver::{
        Inspect, InspectCapability, JobState, PageRequest, QueueShare, ReserveRequest, Settlement,
        StateStore, Verdict,
    },
    error::Result,
    job::{Envelope, QueueName, membership::Role},
    queue::Queue,
    state::now,
};

/// The number of jobs per call.
const CHUNK: usize = 500;

type Members = BTreeSet<(BatchId, Role)>;

pub(crate) fn member_in(body: &[u8]) -> Option<(BatchId, Role)> {
    Envelope::decode(body)
        .ok()?
        .batch
        .map(|of| (of.id, of.role))
}

/// Records the end of a job that was removed, if it belongs to a batch.
pub(crate) async fn removed(queue: &Queue, body: &[u8]) -> Result<()> {
    record(queue, member_in(body).into_iter().collect()).await
}

/// Takes a job out of its batch, if it has one, because it has turned out to be a duplicate.
pub(crate) async fn duplicate(queue: &Queue, body: &[u8]) -> Result<()> {
    match member_in(body) {
        Some((batch, role)) => {
            Ledger::new(queue, batch)
                .record(&[(role, Mark::Void)], false)
                .await
        }
        None => Ok(()),
    }
}

/// Returns whether any batch or workflow is kept. Each has a timer.
pub(crate) async fn has_batches(store: &dyn StateStore) -> Result<bool> {
    let timers = store.list(TIMER, PageRequest::first(1)).await?;
    Ok(!timers.items.is_empty() || timers.next.is_some())
}

/// Purges a queue. The ends are recorded afterwards, so that the callbacks are not purged as well.
pub(crate) async fn purge(queue: &Queue, inspect: &dyn Inspect, name: &QueueName) -> Result<u64> {
    let Some(store) = queue.state_store() else {
        return inspect.purge(name).await;
    };
    if !has_batches(store).await? {
        return inspect.purge(name).await;
    }
    let mut members = Members::new();
    let purged = if queue.capabilities().inspect == InspectCapability::Full {
        members = live_members(inspect, name).await?;
        let purged = inspect.purge(name).await;
        // Those that have ended in the meantime keep their marks.
        for member in live_members(inspect, name).await? {
            members.remove(&member);
        }
        purged
    } else {
        purge_by_reserving(queue, inspect, name, &mut members).await
    };
    record(queue, members).await?;
    purged
}

async fn live_members(inspect: &dyn Inspect, name: &QueueName) -> Result<Members> {
    let mut members = Members::new();
    // In the order in which jobs move, so that few are missed.
    for state in [JobState::Scheduled, JobState::Ready, JobState::Running] {
        let mut request = PageRequest::first(CHUNK);
        loop {
            let page = inspect.peek(name, state, request.clone()).await?;
            members.extend(page.items.iter().filter_map(|job| member_in(&job.body)));
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }
    }
    Ok(members)
}

/// Purges a backend that shows jobs only to the caller that reserves them.
async fn purge_by_reserving(
    queue: &Queue,
    inspect: &dyn Inspect,
    name: &QueueName,
    members: &mut Members,
) -> Result<u64> {
    let (stats, mut purged) = (inspect.stats(name).await?, 0);
    // The driver's own purge is never called: it would remove a member unseen that has just become due.
    if stats.scheduled > 0 {
        return Err(
            queue.unsupported("purging a queue with delayed jobs, which cannot be received")
        );
    }
    let (started, mut is_done) = (now(), false);
    while !is_done {
        let mut request = ReserveRequest::new(
            vec![QueueShare::new(name.clone(), CHUNK)],
            CHUNK,
            Duration::from_secs(60),
        );
        // Counts are approximate, and so is the answer to a call that does not wait.
        request.wait = Duration::from_secs(1);
        let jobs = queue.driver().reserve(request).await?;
        if jobs.is_empty() {
            break;
        }
        purged += jobs.len() as u64;
        let is_older =
            |body: &[u8]| Envelope::decode(body).is_ok_and(|job| job.enqueued_at <= started);
        // Ends although producers continue.
        is_done = purged >= stats.ready && !jobs.iter().any(|job| is_older(&job.body));
        members.extend(jobs.iter().filter_map(|job| member_in(&job.body)));
        let acks = jobs
            .into_iter()
            .map(|job| Settlement {
                lease: job.lease,
                verdict: Verdict::Ack,
            })
            .collect();
        queue.driver().settle(acks).await?;
    }
    Ok(purged)
}

async fn record(queue: &Queue, members: Members) -> Result<()> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for (batch, role) in members {
        batches
            .entry(batch)
            .or_default()
            .push((role, Mark::Cancelled));
    }
    let mut recorded = Ok(());
    for (batch, ends) in batches {
        recorded = recorded.and(Ledger::new(queue, batch).record(&ends, false).await);
    }
    recorded
}
