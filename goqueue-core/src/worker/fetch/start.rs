//! Decides for each job of a claim whether it starts, waits for a slot, or goes back to its queue.

use std::sync::Arc;

use super::{Claimed, Room, prefetch::Prefetch};
use crate::{
    context::RunningJob,
    driver::Reserved,
    worker::{Decision, Ready, Run, Shared, lease, run::suspects, settle},
};

/// What a claim had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Started {
    Nothing,
    Jobs,
    /// A job that may have killed its workers, and that now runs alone. The others were released.
    Suspect,
}

/// Starts the reserved jobs, except those that have already succeeded here. If the worker is
/// stopping, or the leases have expired in the meantime, no job is started and all are released.
pub(super) async fn start_all(
    shared: &Arc<Shared>,
    claimed: Claimed,
    mut room: Room<'_>,
    prefetch: &mut Prefetch,
) -> Started {
    if claimed.jobs.is_empty() {
        return Started::Nothing;
    }

    lease::stop_redelivered(shared, &claimed.jobs).await;

    let may_start = !is_late(shared, &claimed) && !shared.stop.is_cancelled();
    let held = hold(shared, claimed);
    let mut ready = Vec::with_capacity(held.len());
    let mut released = Vec::new();

    // Read after `hold`: if a suspect closes the worker from here on, it sees these jobs and waits.
    let may_start = may_start && !shared.running.isolation.is_closed();
    let suspect = suspects::choose(shared, &held).filter(|_| may_start);
    if let Some(at) = suspect {
        shared.running.isolation.begin_turn(&held[at]);
    }

    for (at, running) in held.into_iter().enumerate() {
        let may_start = may_start
            && suspect.is_none_or(|suspect| suspect == at)
            && room.queue_slots.admit(&running);
        let lease = running.lease();

        if shared.running.has_succeeded(lease.id) {
            tracing::info!(
                job = %lease.id, queue = %lease.queue,
                "job already succeeded under an expired lease; not running it again"
            );
            let run = Run::new(running, Decision::succeeded());
            shared.settle.send(run).await;
        } else if may_start && let Some(slot) = room.take_slot(shared, &lease.queue) {
            ready.push(Ready {
                running,
                slot,
                task: shared.tasks.token(),
            });
        } else if may_start && prefetch.len() < room.ahead.jobs {
            prefetch.add(running, room.ahead.patience);
        } else {
            // Also if the driver returned more jobs than requested.
            released.push(running);
        }
    }

    shared.start(ready);
    drop(room);
    settle::release_all(shared, released).await;
    suspect.map_or(Started::Jobs, |_| Started::Suspect)
}

/// Returns whether the leases have expired during the claim, and warns of that.
fn is_late(shared: &Shared, claimed: &Claimed) -> bool {
    let took = claimed.asked.elapsed();
    let lease = shared.settings.lease;
    if took >= lease {
        tracing::warn!(
            jobs = claimed.jobs.len(),
            ?took,
            ?lease,
            "reserving jobs took longer than their lease, so they are released without running: the backend is \
             slow or the runtime is blocked; raise `worker.lease`"
        );
    }
    took >= lease
}

/// Adds all jobs to those of the worker before the first one runs, each with its grant.
fn hold(shared: &Shared, mut claimed: Claimed) -> Vec<Arc<RunningJob>> {
    let add = |reserved: Reserved| {
        let job = shared.running.add(reserved, claimed.asked);

        let grants = claimed.grants.iter_mut();
        let mut of_queue = grants.filter(|(queue, _)| *queue == job.lease().queue);
        if let Some(grant) = of_queue.find_map(|(_, grants)| grants.pop()) {
            job.attachments.add(grant);
        }
        job
    };

    claimed.jobs.into_iter().map(add).collect()
}
