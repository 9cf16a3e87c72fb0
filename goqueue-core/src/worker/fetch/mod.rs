//! The first stage: reserves a job for each free slot, and for the slots that will soon be free.
//!
//! Only errors that no retry can fix stop a worker: its configuration, the schema, a closed driver.

pub(super) mod pace;
mod prefetch;
pub(super) mod queue_slots;
mod reservation;
pub(super) mod slots;

use std::{mem, sync::Arc, time::Duration};

use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};
use tokio_util::task::TaskTracker;

use self::{
    pace::{Ahead, Pace},
    prefetch::Prefetch,
    queue_slots::{FreeQueueSlots, FullQueues},
    reservation::{reserve, reserve_last},
    slots::FreeSlots,
};
use super::{
    BACKEND_GRACE, Decision, Ready, Run, Shared,
    hooks::{Grants, Rationing},
    run::suspects,
    settle,
};
use crate::{
    dispatch::Weights,
    driver::{ReserveRequest, Reserved},
    error::{Error, Result},
    retry::TransientBackoff,
};

/// The maximum wait of one reservation, in total and as a fraction of the lease. It determines how
/// often an idle worker polls and how much of a lease is left when a job arrives, since leases
/// count from the start of the call.
const WAIT: Duration = Duration::from_secs(20);
const WAIT_OF_LEASE: u32 = 4;
/// The wait of a reservation that also asks for jobs ahead. A reservation without any wait would also claim from the
/// queues that are known to be empty.
const WAIT_AHEAD: Duration = Duration::from_millis(1);
/// How often the fetcher looks at a queue again while the worker keeps jobs that it has failed to release.
const WAIT_FOR_KEPT: Duration = Duration::from_millis(250);
/// How long prefetched jobs that cannot start wait for the claim in progress, so that they are released in order with its jobs.
const SLOW_CLAIM: Duration = Duration::from_millis(250);
/// How long a stopping worker with one slot waits for the claim after that. The rest of `BACKEND_GRACE` is left for the releases.
const LAST_CLAIM: Duration = BACKEND_GRACE.saturating_sub(Duration::from_secs(1));

/// How long to wait for free slots to fill a billed call while there is a backlog.
pub(crate) const GATHER: Duration = Duration::from_millis(100);

/// When to stop reserving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// On the shutdown signal.
    Serve,
    /// When no job is due or running.
    Drain,
}

/// Reserves a job for each free slot and starts them. `callers` gets the tasks that release prefetched jobs.
pub(crate) async fn run(shared: Arc<Shared>, mode: Mode, callers: TaskTracker) -> Result<()> {
    let _strict = shared.settings.strict_priorities.then(|| {
        let dispatcher = shared.driver().dispatcher();
        dispatcher.strict_priorities(shared.settings.queue_names())
    });
    if mode == Mode::Drain {
        for hook in &shared.hooks.background {
            hook.before_drain(&shared).await?;
        }
    }
    let mut prefetch = Prefetch::default();
    let ended = fetch(&shared, mode, &mut prefetch, &callers).await;
    // In a task of its own, so that an error is reported even if the release hangs.
    prefetch.release_in(&callers, &shared);
    ended
}

async fn fetch(
    shared: &Arc<Shared>,
    mode: Mode,
    prefetch: &mut Prefetch,
    callers: &TaskTracker,
) -> Result<()> {
    let mut weights = Weights::new(&shared.settings.queues, shared.settings.strict);
    let mut backoff = TransientBackoff::new();
    let full_call = shared.queue.capabilities().batch.full_call;
    let all_slots = &shared.slots;
    let mut pace = Pace::default();
    let mut has_backlog = false;
    let mut has_failed = false;
    let mut had_suspect = false;
    let mut had_jobs = false;
    let mut last_job = Instant::now();
    loop {
        let ahead = pace.ahead(shared, prefetch.len());
        // A worker with one slot only claims when that is free. The job in it may have to be released, and later jobs must not pass it.
        let early = if all_slots.size() > 1 { ahead.jobs } else { 0 };
        // If the concurrency falls to one during the claim, this token makes the release of a running job wait for that claim.
        let mut claim_token = (early > 0).then(|| shared.unstarted.token());
        let mut slots = match (prefetch.len(), early) {
            _ if shared.stop.is_cancelled() => return Ok(()),
            (0, 0) => tokio::select! {
                biased;
                () = shared.stop.cancelled() => return Ok(()),
                slots = all_slots.take_free() => slots,
            },
            (0, _) => all_slots.take_free_now(),
            // The next free slots are for the jobs that wait.
            (waiting, _) if waiting <= early / 2 => all_slots.take_none(),
            _ => {
                if prefetch.feed_or_release(shared, early / 2).await {
                    pace.reset();
                }
                continue;
            }
        };
        if has_backlog && full_call > 1 {
            slots.gather(full_call.min(all_slots.size()), GATHER).await;
        }
        shared.stats.load.now(false);
        let (queue_slots, full_queues) = shared.queue_slots.take_free();
        let has_kept = has_kept_jobs(shared);
        // Read before the reservation: a job that ends during it may have enqueued another one.
        let was_idle =
            mode == Mode::Drain && full_queues.is_empty() && !has_kept && shared.running.is_idle();
        // After a failure, find out quickly whether the backend is available again.
        let wait = if mode == Mode::Drain || has_failed {
            Duration::ZERO
        } else if ahead.jobs > 0 {
            WAIT_AHEAD
        } else if has_kept {
            WAIT_FOR_KEPT.min(longest_wait(shared))
        } else {
            longest_wait(shared)
        };
        // Suspects come in a row, and all but the first of a reservation are released.
        let most = if had_suspect {
            1
        } else {
            slots.len() + ahead.jobs - prefetch.len()
        };
        let request = ReserveRequest {
            idle: last_job.elapsed(),
            wait,
            ..ReserveRequest::new(Vec::new(), most, shared.settings.lease)
        };
        weights.is_rapid = ahead.jobs > 0;
        weights.keeps_order = all_slots.size() == 1;
        let asked = Instant::now();
        let mut grants = Grants::new();
        let reservation = async {
            match was_idle {
                true => {
                    reserve_last(shared, request, &mut weights, &queue_slots, &mut grants).await
                }
                false => reserve(shared, request, &mut weights, &queue_slots, &mut grants).await,
            }
        };
        let interrupt = async {
            tokio::select! {
                biased;
                () = shared.slot_wanted.notified() => {}
                () = full_queues.any_has_room() => {}
            }
            shared.interrupt_claim();
            std::future::pending().await
        };
        let feed = async {
            prefetch.feed(shared, 0).await;
            if prefetch.len() > 0 {
                sleep(SLOW_CLAIM).await;
                if all_slots.size() > 1 {
                    mem::take(prefetch).release_in(callers, shared);
                }
            }
            if claim_token.is_some() {
                shared.stop.cancelled().await;
                sleep(LAST_CLAIM).await;
                mem::take(prefetch).release_in(callers, shared);
                claim_token = None;
            }
            std::future::pending().await
        };
        let reserved = tokio::select! {
            biased;
            reserved = reservation => reserved,
            never = interrupt => never,
            never = feed => never,
        };
        match reserved {
            Ok(mut jobs) => {
                if jobs.len() > slots.len() {
                    weights.interleave(&mut jobs);
                }
                record_load(shared, jobs.len(), slots.len(), asked);
                has_backlog = jobs.len() >= most;
                match has_backlog {
                    true => pace.note(&jobs, asked, all_slots.size()),
                    false => pace.reset(),
                }
                shared.health.good();
                backoff.reset();
                // Only after a failed reservation: if reserving works and settling does not, the
                // settler must keep its backoff.
                if mem::take(&mut has_failed) {
                    shared.settle.reached.notify_waiters();
                }
                let is_empty = jobs.is_empty();
                if !is_empty {
                    (had_jobs, last_job) = (true, Instant::now());
                }
                let room = Room {
                    slots,
                    queue_slots,
                    ahead,
                };
                had_suspect = start_all(shared, jobs, room, prefetch, grants, asked).await;
                drop(claim_token);
                if had_suspect {
                    pace.reset();
                }
                if (had_suspect || is_empty) && prefetch.feed_or_release(shared, 0).await {
                    continue;
                }
                if had_suspect {
                    shared
                        .stop
                        .run_until_cancelled(shared.running.isolation_ended())
                        .await;
                }
                if has_backlog {
                    // Lets short jobs finish, to make room for a larger reservation.
                    yield_now().await;
                }
                if is_empty
                    && mode == Mode::Drain
                    && !may_have_more(shared, &full_queues, was_idle, has_kept).await?
                {
                    for hook in shared.hooks.background.iter().filter(|_| !had_jobs) {
                        let work = hook.after_empty_drain(shared);
                        shared.stop.run_until_cancelled(work).await;
                    }
                    return Ok(());
                }
            }
            Err(error) if must_end(&error, mode) => return Err(error),
            Err(error) => {
                drop((queue_slots, slots, claim_token));
                has_failed = true;
                shared.health.bad(&error);
                pace.reset();
                prefetch.feed_or_release(shared, 0).await;
                tokio::select! {
                    biased;
                    () = shared.stop.cancelled() => return Ok(()),
                    () = sleep(backoff.next_pause()) => {}
                }
            }
        }
    }
}

pub(super) fn longest_wait(shared: &Shared) -> Duration {
    WAIT.min(shared.settings.lease / WAIT_OF_LEASE)
}

/// Returns whether the worker keeps jobs of a queue that is served now.
fn has_kept_jobs(shared: &Shared) -> bool {
    let mut queues = shared.settings.queues.iter();
    queues.any(|(queue, _)| shared.settle.kept.holds_back(queue) && shared.serves(queue))
}

/// In a drain, waits until there may be jobs again. Returns false if there are none left or the worker stops.
async fn may_have_more(
    shared: &Shared,
    full_queues: &FullQueues<'_>,
    was_idle: bool,
    has_kept: bool,
) -> Result<bool> {
    let has_more = async {
        let withheld = async {
            match rationing(shared).filter(|_| !shared.settings.skips_time) {
                Some(rationing) => rationing.withholds_jobs(shared, was_idle).await,
                None => Ok(false),
            }
        };
        if was_idle {
            return withheld.await;
        }
        tokio::select! {
            biased;
            () = shared.running.changed() => Ok(true),
            () = full_queues.any_has_room() => Ok(true),
            () = sleep(WAIT_FOR_KEPT), if has_kept => Ok(true),
            // An error shows again when the worker is idle.
            Ok(true) = withheld, if !has_kept => Ok(true),
        }
    };
    let has_more = shared.stop.run_until_cancelled(has_more).await;
    has_more.unwrap_or(Ok(false))
}

pub(super) fn rationing(shared: &Shared) -> Option<&dyn Rationing> {
    shared
        .hooks
        .before_claim
        .iter()
        .find_map(|hook| hook.rationing())
}

/// Records the load of the worker from a reservation.
fn record_load(shared: &Shared, taken: usize, asked_for: usize, asked: Instant) {
    if taken < asked_for {
        return;
    }
    if asked_for == 1 {
        // The reservation may have waited for its job.
        shared.stats.load.now(true);
    } else {
        shared.stats.load.was_full();
        shared.stats.reserve.note(asked.elapsed());
    }
}

fn must_end(error: &Error, mode: Mode) -> bool {
    error.is_fatal() || mode == Mode::Drain
}

/// What a reservation has for its jobs.
struct Room<'a> {
    slots: FreeSlots,
    queue_slots: FreeQueueSlots<'a>,
    ahead: Ahead,
}

/// Starts the reserved jobs, except those that have already succeeded here. If the worker is
/// stopping, or the leases have expired in the meantime, no job is started and all are released.
///
/// A suspect is started alone, and the other jobs are released. Returns whether there was one.
async fn start_all(
    shared: &Arc<Shared>,
    jobs: Vec<Reserved>,
    mut room: Room<'_>,
    prefetch: &mut Prefetch,
    mut grants: Grants,
    asked: Instant,
) -> bool {
    let _unstarted = shared.unstarted.token();
    let is_late = asked.elapsed() >= shared.settings.lease;
    if is_late && !jobs.is_empty() {
        tracing::warn!(
            jobs = jobs.len(), took = ?asked.elapsed(), lease = ?shared.settings.lease,
            "reserving jobs took longer than their lease, so they are released without running: the backend is \
             slow or the runtime is blocked; raise `worker.lease`"
        );
    }
    let is_given_back = shared.stop.is_cancelled() || is_late;
    // All jobs are added before the first one runs.
    let add = |reserved| {
        let job = shared.running.add(reserved, asked);
        let mut of_queue = grants.iter_mut().filter(|(of, _)| *of == job.lease().queue);
        if let Some(grant) = of_queue.find_map(|(_, grants)| grants.pop()) {
            job.attachments.add(grant);
        }
        job
    };
    let held: Vec<_> = jobs.into_iter().map(add).collect();
    let (mut ready, mut released) = (Vec::with_capacity(held.len()), Vec::new());
    let suspect = suspects::choose(shared, &held);
    if let Some(at) = suspect {
        shared.running.isolate(&held[at]);
    }
    for (at, running) in held.into_iter().enumerate() {
        let is_given_back = is_given_back
            || suspect.is_some_and(|suspect| suspect != at)
            || !room.queue_slots.admit(&running);
        let lease = running.lease();
        if shared.running.has_succeeded(lease.id) {
            tracing::info!(
                job = %lease.id, queue = %lease.queue,
                "job already succeeded under an expired lease; not running it again"
            );
            shared
                .settle
                .send(Run::new(running, Decision::succeeded()))
                .await;
        } else if let (Some(slot), false) = (room.slots.fill_one(), is_given_back) {
            ready.push(Ready {
                running,
                slot,
                task: shared.tasks.token(),
            });
        } else if !is_given_back && prefetch.len() < room.ahead.jobs {
            prefetch.add(shared, running, room.ahead.patience);
        } else {
            // Also if the driver returned more jobs than requested.
            released.push(running);
        }
    }
    prepare_and_start(shared, ready);
    drop(room);
    settle::release_all(shared, released).await;
    suspect.is_some()
}

fn prepare_and_start(shared: &Arc<Shared>, mut jobs: Vec<Ready>) {
    if jobs.len() > 1 {
        for hook in &shared.hooks.before_claim {
            hook.prepare(shared, &mut jobs);
        }
    }
    shared.start(jobs);
}
