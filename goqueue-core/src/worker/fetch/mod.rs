//! The first stage: reserves a job for each free slot.

mod prefetch;
pub(super) mod slots;
mod weights;

use std::{sync::Arc, time::Duration};

use tokio::{
    task::yield_now,
    time::{Instant, timeout},
};

use self::{
    prefetch::Prefetch,
    slots::{FreeSlots, Slots},
    weights::Weights,
};
use super::{
    run::{Ready, decision::Decision, suspects::is_suspect},
    settle::Run,
    shared::Shared,
};
use crate::{
    batch::timers,
    driver::{ReserveRequest, Reserved},
    error::{Error, Result},
    limit::Permits,
    outcome::read_ahead,
    retry::TransientBackoff,
    schedule::scheduler,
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
    if mode == Mode::Drain && !shared.schedules.is_empty() {
        // The jobs of schedules that are due now are to be run as well.
        scheduler::fire_due(&shared.queue, &shared.schedules).await?;
    }
    if mode == Mode::Drain {
        // The callbacks of batches whose deadline has passed are to be run as well.
        timers::fire_due(&shared.batches.queue).await?;
    }
    let mut weights = Weights::new(&shared.settings.queues, shared.settings.strict);
    let mut backoff = TransientBackoff::new();
    let full_call = shared.queue.capabilities().batch.full_call;
    let enough = full_call.min(shared.settings.concurrency);
    let all_slots = Slots::new(shared.settings.concurrency);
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
            slots.gather(enough, GATHER).await;
        }
        shared.stats.load.now(false);
        // Read before the reservation: a job that ends during it may have enqueued another one.
        let was_idle = mode == Mode::Drain && shared.running.is_idle();
        // After a failure, find out quickly whether the backend is available again.
        let wait = if mode == Mode::Drain || has_failed {
            Duration::ZERO
        } else {
            longest_wait(&shared)
        };
        // Suspects come in a row, and all but the first of a reservation are released.
        let most = if had_suspect {
            1
        } else if shared.limits.apply() {
            // Prefetched jobs would hold permits that other workers could use.
            slots.len()
        } else {
            slots.len() + prefetch.extra()
        };
        let shares = weights.shares(most);
        let request = ReserveRequest {
            idle: last_job.elapsed(),
            wait,
            ..ReserveRequest::new(shares, most, shared.settings.lease)
        };
        let asked = Instant::now();
        let mut permits = Permits::default();
        let reserved = match mode {
            Mode::Drain if was_idle => reserve_last(&shared, request, &mut permits).await,
            _ => reserve(&shared, request, &mut permits).await,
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
                    shared.reached.notify_waiters();
                }
                let is_empty = jobs.is_empty();
                if !is_empty {
                    (had_jobs, last_job) = (true, Instant::now());
                }
                had_suspect = start_all(&shared, jobs, slots, &mut prefetch, permits, asked).await;
                start_prefetched(&shared, &all_slots, &mut prefetch).await;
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
                if is_empty && mode == Mode::Drain && !may_have_more(&shared, was_idle).await? {
                    if !had_jobs {
                        // A program that only drains may never run long enough for the regular review.
                        let review = shared.queue.review_steps();
                        shared.stop.run_until_cancelled(review).await;
                    }
                    return Ok(());
                }
            }
            Err(error) if must_end(&error, mode) => return Err(error),
            Err(error) => {
                drop(slots);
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
async fn may_have_more(shared: &Shared, was_idle: bool) -> Result<bool> {
    let is_paused = |queue: &_| shared.controls.is_paused(queue);
    let has_more = async {
        let withheld = shared.limits.withholds_jobs(was_idle, is_paused);
        if was_idle {
            return withheld.await;
        }
        tokio::select! {
            biased;
            () = shared.running.changed() => Ok(true),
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
    permits: &mut Permits,
) -> Result<Vec<Reserved>> {
    let mut is_maintained = false;
    loop {
        // A pause of any queue cuts a reservation short.
        let change = shared.controls.change();
        shared.limits.expect_jobs();
        let jobs = reserve(shared, request.clone(), permits).await?;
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

/// Reserves jobs of the queues that are not paused, within their limits.
async fn reserve(
    shared: &Shared,
    mut request: ReserveRequest,
    permits: &mut Permits,
) -> Result<Vec<Reserved>> {
    shared.controls.known(shared).await?;
    request.cancel = shared.controls.change();
    request.queues = shared.controls.without_paused(request.queues);
    if request.queues.is_empty() {
        // Ends early when a queue is resumed.
        let _ = timeout(request.wait, request.cancel.cancelled()).await;
        return Ok(Vec::new());
    }
    shared.limits.reserve(request, permits).await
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
    prefetch: &mut Prefetch,
    mut permits: Permits,
    asked: Instant,
) -> bool {
    let is_late = asked.elapsed() >= shared.settings.lease;
    let is_given_back = shared.stop.is_cancelled() || is_late;
    // All jobs are added before the first one runs.
    let add = |reserved| {
        let job = shared.running.add(reserved, asked);
        if let Some(permit) = permits.take(&job.lease().queue) {
            job.set_permit(permit);
        }
        job
    };
    let held: Vec<_> = jobs.into_iter().map(add).collect();
    let mut ready = Vec::with_capacity(held.len());
    let suspect = held.iter().position(|job| is_suspect(shared, job));
    if let Some(at) = suspect {
        shared.running.isolate(&held[at]);
    }
    for (at, running) in held.into_iter().enumerate() {
        let is_given_back = is_given_back || suspect.is_some_and(|suspect| suspect != at);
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
        let run = Run::new(running, decision, None);
        shared.settlements.send(run).await;
    }
    prefetch.started(asked, ready.len());
    read_ahead::start(shared, ready);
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
    let start = |jobs: Vec<_>| read_ahead::start(shared, jobs.into_iter().map(ready).collect());
    shared
        .stop
        .run_until_cancelled(prefetch.feed(slots, start))
        .await;
    for running in prefetch.take_rest() {
        let run = Run::new(running, Decision::released(), None);
        shared.settlements.send(run).await;
    }
}
