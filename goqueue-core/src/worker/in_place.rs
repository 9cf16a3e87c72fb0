//! Runs a job that stays in its queue, for a handler that only has to take a result, or for a packed
//! job whose batch has ended.
//!
//! No driver can claim a job by its id. So such a run has no lease, no slot and no permit. It
//! passes the hooks, the middleware and the recorders like any other, and its job is then removed.
//! If it does not end the job, nothing has happened. Another worker may reserve the job meanwhile,
//! as after a lost lease.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Ready, Run, Shared};
use crate::{
    context::RunningJob,
    driver::{JobInfo, Lease, LeaseToken, Removal, Reserved},
    job::{Envelope, QueueName},
    store::millis,
    system::now_millis,
    telemetry::JobOutcome,
};

/// The maximum number of jobs that a worker runs in place at once.
pub(super) const AT_ONCE: usize = 64;

impl Shared {
    /// Starts a run in place. Returns false if the job is neither packed, nor for an endpoint of this
    /// worker. True only means that the caller need not try again: the job may be left to a claim.
    pub(crate) async fn run_in_place(&self, queue: &QueueName, job: JobInfo) -> bool {
        let is_own =
            |job: Envelope| job.is_packed() || self.run.registry().is_remote(&job.name, queue);
        if !Envelope::decode(&job.body).is_ok_and(is_own) {
            return false;
        }
        if self.driver().transfer().is_none() {
            // This driver cannot store a dead letter without a lease, so the job waits for an
            // ordinary claim.
            return true;
        }

        let slot = self.in_place.take_one(queue).await;
        let reserved = Reserved {
            body: job.body,
            attempt: job.attempts.saturating_add(1),
            lost: 0,
            lease: Lease {
                queue: queue.clone(),
                id: job.id,
                token: LeaseToken::in_place(),
            },
        };

        self.start(vec![Ready {
            running: self.running.add(reserved, Instant::now()),
            slot,
            task: self.tasks.token(),
        }]);
        true
    }
}

/// Returns whether `unique_for` still keeps the key of a job, which a plain removal would free.
fn has_hold(job: &RunningJob) -> bool {
    let hold = |job: &Envelope| millis(job.unique_for.unwrap_or(Duration::ZERO));
    (job.envelope()).is_ok_and(|job| job.enqueued_at.saturating_add(hold(&job)) > now_millis())
}

/// Removes jobs that ran in place, instead of settling them. A job that is not removed counts as
/// having lost its lease, and runs again when it is claimed.
pub(super) async fn remove(shared: &Shared, runs: &mut [Run]) {
    let remove = async |run: &mut Run| {
        let lease = run.running.lease();
        // A recorder may have given up, and released the job.
        let outcome = run.decision.outcome;
        let removal = async {
            let queue = &shared.patient;
            if outcome == JobOutcome::Succeeded && has_hold(&run.running) {
                let removal = queue
                    .driver_inspect()?
                    .remove_keeping_hold(&lease.queue, lease.id);
                return queue.within_deadline("remove a job", removal).await;
            }
            queue.remove_copy(&lease.queue, lease.id).await
        };

        if !outcome.is_final() || !matches!(removal.await, Ok(Removal::Removed(_))) {
            run.decision.outcome = JobOutcome::LeaseLost;
        }
    };

    join_all(runs.iter_mut().map(remove)).await;
}
