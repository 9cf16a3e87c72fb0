//! The first stage: reserves a job for each free slot.
//!
//! Only errors that no retry can fix stop a worker: its configuration, the schema, a closed driver.

mod prefetch;
pub(super) mod queue_slots;
pub(super) mod slots;

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

use self::{
    prefetch::Prefetch,
    queue_slots::{FreeQueueSlots, FullQueues},
    slots::{FreeSlots, Slots},
};
use super::{
    Decision, Ready, Run, Shared,
    hooks::{Grants, Rationing},
    run::suspects,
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

/// Reserves a job for each free slot and starts them.
pub(crate) async fn run(shared: Arc<Shared>, mode: Mode) -> Result<()> {
    let _strict = shared.settings.strict_priorities.then(|| {
        let dispatcher = shared.driver().dispatcher();
        dispatcher.strict_priorities(shared.settings.queue_names())
    });
    if mode == Mode::Drain {
        for hook in &shared.hooks.background {
            hook.before_drain(&shared).await?;
        }
    }
    let mut weights = Weights::new(&shared.settings.queues, shared.settings.strict);
    let mut backoff = TransientBackoff::new();
    let full_call = shared.queue.capabilities().batch.full_call;
    let all_slots = &shared.slots;
    let mut prefetch = Prefetch::new(shared.settings.prefetch.into());
    let mut has_backlog = false;
    let mut has_failed = false;
    let mut had_suspect = false;
    let mut had_jobs = false;
    let mut last_job = Instant::now();
    loop {
        let mut slots = tokio::select! {
            biased;
            () = shared.stop.cancelled() => return Ok(()),
            slots = all_slots.take_free() => slots,
        };
        if has_backlog && full_call > 1 {
            slots.gather(full_call.min(all_slots.size()), GATHER).await;
        }
        shared.stats.load.now(false);
        let (queue_slots, full_queues) = shared.queue_slots.take_free();
        // Read before the reservation: a job that ends during it may have enqueued another one.
        let was_idle = mode == Mode::Drain && full_queues.is_empty() && shared.running.is_idle();
        // After a failure, find out quickly whether the backend is available again.
        let wait = if mode == Mode::Drain || has_failed {
            Duration::ZERO
        } else {
            longest_wait(&shared)
        };
        // Suspects come in a row, and all but the first of a reservation are released.
        let most = if had_suspect {
            1
        } else if rationing(&shared).is_some() {
            slots.len()
        } else {
            slots.len() + prefetch.extra()
        };
        let request = ReserveRequest {
            idle: last_job.elapsed(),
            wait,
            ..ReserveRequest::new(Vec::new(), most, shared.settings.lease)
        };
        let asked = Instant::now();
        let mut grants = Grants::new();
        let reservation = async {
            match was_idle {
                true => {
                    reserve_last(&shared, request, &mut weights, &queue_slots, &mut grants).await
                }
                false => reserve(&shared, request, &mut weights, &queue_slots, &mut grants).await,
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
        let reserved = tokio::select! {
            biased;
            reserved = reservation => reserved,
            never = interrupt => never,
        };
        match reserved {
            Ok(jobs) => {
                record_load(&shared, jobs.len(), slots.len(), asked);
                has_backlog = jobs.len() >= most;
                shared.health.good();
                backoff.reset();
                // Only after a failed reservation: if reserving works and settling does not, the
                // settler must keep its backoff.
                if std::mem::take(&mut has_failed) {
                    shared.settle.reached.notify_waiters();
                }
                let is_empty = jobs.is_empty();
                if !is_empty {
                    (had_jobs, last_job) = (true, Instant::now());
                }
                had_suspect = start_all(
                    &shared,
                    jobs,
                    slots,
                    queue_slots,
                    &mut prefetch,
                    grants,
                    asked,
                )
                .await;
                start_prefetched(&shared, all_slots, &mut prefetch).await;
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
                    && !may_have_more(&shared, &full_queues, was_idle).await?
                {
                    for hook in shared.hooks.background.iter().filter(|_| !had_jobs) {
                        let work = hook.after_empty_drain(&shared);
                        shared.stop.run_until_cancelled(work).await;
                    }
                    return Ok(());
                }
            }
            Err(error) if must_end(&error, mode) => return Err(error),
            Err(error) => {
                drop((queue_slots, slots));
                has_failed = true;
                shared.health.bad(&error);
                tokio::select! {
                    biased;
                    () = shared.stop.cancelled() => return Ok(()),
                    () = tokio::time::sleep(backoff.next_pause()) => {}
                }
            }
        }
    }
}

pub(super) fn longest_wait(shared: &Shared) -> Duration {
    WAIT.min(shared.settings.lease / WAIT_OF_LEASE)
}

/// In a drain, waits until there may be jobs again. Returns false if there are none left or the worker stops.
async fn may_have_more(
    shared: &Shared,
    full_queues: &FullQueues<'_>,
    was_idle: bool,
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
            // An error shows again when the worker is idle.
            Ok(true) = withheld => Ok(true),
        }
    };
    let has_more = shared.stop.run_until_cancelled(has_more).await;
    has_more.unwrap_or(Ok(false))
}

/// Makes a reservation that ends a drain if it is empty, and so must miss no job that is due.
async fn reserve_last(
    shared: &Shared,
    request: ReserveRequest,
    weights: &mut Weights,
    queue_slots: &FreeQueueSlots<'_>,
    grants: &mut Grants,
) -> Result<Vec<Reserved>> {
    let mut is_maintained = false;
    loop {
        // A reservation that is interrupted may have missed jobs.
        let change = shared.claim_token();
        rationing(shared).inspect(|rationing| rationing.expect_jobs());
        let jobs = reserve(shared, request.clone(), weights, queue_slots, grants).await?;
        if !jobs.is_empty()
            || shared.stop.is_cancelled()
            || (is_maintained && !change.is_cancelled())
        {
            return Ok(jobs);
        }
        // A driver may leave due jobs and expired leases to its maintenance.
        let done = shared
            .driver()
            .maintain(&shared.settings.queue_names())
            .await?;
        is_maintained = done.promoted == 0 && done.recovered == 0;
    }
}

pub(super) fn rationing(shared: &Shared) -> Option<&dyn Rationing> {
    shared
        .hooks
        .before_claim
        .iter()
        .find_map(|hook| hook.rationing())
}

/// Reserves jobs of the queues that are served now.
async fn reserve(
    shared: &Shared,
    mut request: ReserveRequest,
    weights: &mut Weights,
    queue_slots: &FreeQueueSlots<'_>,
    grants: &mut Grants,
) -> Result<Vec<Reserved>> {
    let change = shared.claim_token();
    if !shared.has_read_watched() {
        shared.read_watched().await?;
    }
    request.cancel = change.clone();
    request.queues = weights.shares(
        request.max,
        |queue| shared.serves(queue),
        |queue| queue_slots.room(queue),
    );
    if request.queues.is_empty() {
        // Ends early when a queue is resumed, or has a free slot again.
        let _ = timeout(request.wait, request.cancel.cancelled()).await;
        return Ok(Vec::new());
    }
    let mut jobs = match rationing(shared) {
        Some(rationing) => rationing.reserve(request, weights, grants).await?,
        None => shared.driver().reserve_by(request, weights).await?,
    };
    if !jobs.is_empty() && shared.catch_up().await && change.is_cancelled() {
        // A queue was paused or got a limit while the worker was dormant.
        let release = |job: Reserved| shared.driver().release(job.lease);
        join_all(jobs.drain(..).map(release)).await;
    }
    Ok(jobs)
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

/// Starts the reserved jobs, except those that have already succeeded here. If the worker is
/// stopping, or the leases have expired in the meantime, no job is started and all are released.
///
/// A suspect is started alone, and the other jobs are released. Returns whether there was one.
async fn start_all(
    shared: &Arc<Shared>,
    jobs: Vec<Reserved>,
    mut slots: FreeSlots,
    mut queue_slots: FreeQueueSlots<'_>,
    prefetch: &mut Prefetch,
    mut grants: Grants,
    asked: Instant,
) -> bool {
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
    let mut ready = Vec::with_capacity(held.len());
    let suspect = suspects::choose(shared, &held);
    if let Some(at) = suspect {
        shared.running.isolate(&held[at]);
    }
    for (at, running) in held.into_iter().enumerate() {
        let is_given_back = is_given_back
            || suspect.is_some_and(|suspect| suspect != at)
            || !queue_slots.admit(&running);
        let lease = running.lease();
        let decision = if shared.running.has_succeeded(lease.id) {
            tracing::info!(
                job = %lease.id, queue = %lease.queue,
                "job already succeeded under an expired lease; not running it again"
            );
            Decision::succeeded()
        } else if let (Some(slot), false) = (slots.fill_one(), is_given_back) {
            ready.push(Ready {
                running,
                slot,
                task: shared.tasks.token(),
            });
            continue;
        } else if !is_given_back && prefetch.has_room() {
            prefetch.add(running);
            continue;
        } else {
            // Also if the driver returned more jobs than requested.
            Decision::released()
        };
        shared.settle.send(Run::new(running, decision)).await;
    }
    prefetch.started(asked, ready.len());
    prepare_and_start(shared, ready);
    suspect.is_some()
}

/// Starts the prefetched jobs that get a slot in time, and releases the others.
async fn start_prefetched(shared: &Arc<Shared>, slots: &Slots, prefetch: &mut Prefetch) {
    if prefetch.is_empty() {
        return;
    }
    let ready = |(running, slot)| Ready {
        running,
        slot,
        task: shared.tasks.token(),
    };
    let start = |jobs: Vec<_>| prepare_and_start(shared, jobs.into_iter().map(ready).collect());
    shared
        .stop
        .run_until_cancelled(prefetch.feed(slots, start))
        .await;
    for running in prefetch.take_rest() {
        shared
            .settle
            .send(Run::new(running, Decision::released()))
            .await;
    }
}

fn prepare_and_start(shared: &Arc<Shared>, mut jobs: Vec<Ready>) {
    if jobs.len() > 1 {
        for hook in &shared.hooks.before_claim {
            hook.prepare(shared, &mut jobs);
        }
    }
    shared.start(jobs);
}
