//! Keeps the leases of jobs while they are fetched, run and settled.
//!
//! Leases are extended on the runtime of the handlers, because the connections of the drivers
//! usually live there. A job that succeeds too late to be acknowledged is remembered: if this
//! worker gets it again, it acknowledges the job without running it.

// Files:
// - `running.rs` has the jobs that the worker holds.
// - `blockers.rs` pauses handlers when blocked threads delay a renewal.
// - `watchdog.rs` names the handlers that never give their threads back.
// - `isolation.rs` tracks which suspect runs alone.

pub(super) mod blockers;
mod isolation;
pub(crate) mod running;
mod watchdog;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream};
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

use self::watchdog::Watchdog;
use super::{pass_panic_on, shared::Shared};
use crate::{
    context::{Interruption, RunningJob},
    driver::{Lease, LeaseOutcome, Reserved},
};

/// The maximum number of leases per call and of concurrent calls. Calls must complete long before
/// the leases expire, however many jobs are running.
const CHUNK: usize = 500;
const CALLS: usize = 4;

/// The timer delay from which on the runtime counts as blocked. At most a tenth of the lease.
const LATE: Duration = Duration::from_millis(500);

/// Extends the leases of running jobs and stops jobs whose lease is lost. Runs until aborted.
pub(crate) async fn run(shared: Arc<Shared>) {
    // A test may drain thousands of times, and each would start a thread.
    let _watchdog = (!shared.is_draining()).then(|| Watchdog::start(&shared));
    tokio::join!(keep(&shared), watch(&shared));
}

/// Extends each lease before half of it has passed. Failed extensions are retried after a tenth of
/// the lease, so several can fail before it expires.
async fn keep(shared: &Arc<Shared>) {
    let lease = shared.settings.lease;
    let mut pause = lease / 4;
    let mut passes = JoinSet::new();

    loop {
        let due = Instant::now() + pause;
        sleep_until(due).await;
        warn_if_blocked(shared, due.elapsed());

        while let Some(ended) = passes.try_join_next() {
            ended.unwrap_or_else(pass_panic_on);
        }

        // A pass that is late may hang or be slow. So it continues beside the next one.
        let shared = Arc::clone(shared);
        let (done, answer) = oneshot::channel();
        let task = async move {
            let _ = done.send(timeout(lease, extend_due(&shared, lease)).await == Ok(true));
        };
        passes.spawn(task.boxed());

        let answer = timeout(lease / 4, answer).await;
        if answer.is_err() {
            tracing::warn!("timed out extending leases");
        }
        let is_extended = matches!(answer, Ok(Ok(true)));
        pause = if is_extended { lease / 4 } else { lease / 10 };
    }
}

/// Stops jobs as soon as their lease expires, since another worker may then have them. Separate
/// from [`keep`], so that a hanging extension cannot delay it.
async fn watch(shared: &Shared) {
    loop {
        let later = Instant::now() + shared.settings.lease / 4;
        let ends = shared
            .running
            .first_end()
            .map_or(later, |end| end.min(later));
        *shared.next_beat.lock() = Some(ends);
        sleep_until(ends).await;

        let now = Instant::now();
        for job in shared.running.matching(|job| job.expires_at() <= now) {
            lose(&job);
        }
    }
}

/// Leases are extended on the same runtime as the handlers, which also drives the connections. If
/// all its threads are blocked for a whole lease, leases expire and finished jobs run again.
fn warn_if_blocked(shared: &Shared, late: Duration) {
    let running = shared.running.len();
    let blocker = shared.blockers.take_slowest();

    if late > LATE.min(shared.settings.lease / 10) && (running > 0 || blocker.is_some()) {
        let blocker = blocker.as_ref();
        tracing::warn!(
            ?late,
            running,
            name = blocker.map(|poll| poll.name.as_str()),
            job = blocker.map(|poll| tracing::field::display(poll.job)),
            blocked_for = blocker.map(|poll| tracing::field::debug(poll.took)),
            "runtime threads are blocked and leases may expire: move blocking code to \
             `cx.blocking` or `tokio::task::spawn_blocking`, or lower the worker's concurrency"
        );
    }
}

/// Extends leases that are due, the earliest to expire first. Returns whether all calls succeeded.
async fn extend_due(shared: &Shared, lease: Duration) -> bool {
    let now = Instant::now();
    let mut due = shared.running.matching(|job| {
        job.expires_at().saturating_duration_since(now) <= lease * 3 / 4
            && job.interruption() != Some(Interruption::LeaseLost)
            && !job.is_in_place()
    });
    due.sort_by_cached_key(|job| job.expires_at());

    // Refused jobs get a call of their own: a lock on one of them must not cost the other jobs
    // their leases.
    let refused = Vec::from_iter(due.extract_if(.., |job| job.is_refused.load(Relaxed)));
    tokio::join!(extend_now(shared, &due), extend_now(shared, &refused)) == (true, true)
}

/// Stops the runs of jobs that have been delivered again.
///
/// The worker's clock stands still while its machine sleeps, so it cannot tell that a lease has
/// expired meanwhile. The backend is asked, since the new delivery may be of a copy of the job.
pub(crate) async fn stop_redelivered(shared: &Shared, delivered: &[Reserved]) {
    let again = delivered.iter().filter(|job| job.lost > 0);
    let again = Vec::from_iter(again.map(|job| job.lease.id));
    if again.is_empty() {
        return;
    }

    let earlier = shared.running.matching(|job| {
        again.contains(&job.lease().id)
            && job.interruption() != Some(Interruption::LeaseLost)
            && !job.is_in_place()
    });
    let _ = timeout(shared.settings.lease / 10, extend_now(shared, &earlier)).await;
}

/// Extends the leases of these jobs, and stops those that have lost theirs. Returns whether all
/// calls succeeded.
async fn extend_now(shared: &Shared, jobs: &[Arc<RunningJob>]) -> bool {
    let lease = shared.settings.lease;
    let calls = jobs.chunks(CHUNK).map(|jobs| extend(shared, jobs, lease));
    let calls: Vec<_> = calls.collect();
    let results: Vec<bool> = stream::iter(calls).buffer_unordered(CALLS).collect().await;
    !results.contains(&false)
}

/// Extends leases with one call. Returns whether the call succeeded, even if leases were lost.
async fn extend(shared: &Shared, jobs: &[Arc<RunningJob>], lease: Duration) -> bool {
    let now = Instant::now();
    let leases: Vec<Lease> = jobs.iter().map(|job| job.lease().clone()).collect();
    let count = leases.len();

    let answer = shared.driver().extend(leases, lease);
    match answer.await {
        Ok(outcomes) => {
            debug_assert_eq!(outcomes.len(), count);
            for (job, outcome) in jobs.iter().zip(outcomes) {
                match outcome {
                    LeaseOutcome::Done => job.extended_to(now + lease),
                    // The settlement may have come first. Its own answer tells whether the lease
                    // was lost.
                    LeaseOutcome::Lost if job.is_settling.load(Relaxed) => {
                        job.stop(Interruption::LeaseLost);
                    }
                    LeaseOutcome::Lost => lose(job),
                }
            }
            true
        }
        Err(error) => {
            tracing::warn!(%error, leases = count, "failed to extend leases");
            false
        }
    }
}

fn lose(job: &RunningJob) {
    if job.interruption() != Some(Interruption::LeaseLost) {
        tracing::warn!(job = %job.lease().id, queue = %job.lease().queue, "lease lost");
        job.stop(Interruption::LeaseLost);
    }
}
