//! Gives [kept](super::kept) jobs new lease tokens.
//!
//! A release that has failed may have taken effect, or may still do so at any later time. If the worker started its job, another
//! worker could run it too. Once the job has another token, the late release has no effect.

use std::{mem, slice};

use tokio::time::{Instant, timeout};

use super::{MAX_GROUP, Run, confirm, finish, give_up};
use crate::{
    context::Interruption,
    driver::{Lease, LeaseOutcome, Reserved},
    error::{Error, Result},
    retry::TransientBackoff,
    worker::Shared,
};

/// Returns whether the job must neither start nor be released with its present token.
pub(super) fn is_in_doubt(run: &Run) -> bool {
    run.failures > 0 || is_lost(run)
}

fn is_lost(run: &Run) -> bool {
    run.running.interruption() == Some(Interruption::LeaseLost)
}

/// Replaces the tokens of the kept jobs of one queue.
#[derive(Debug, Default)]
pub(super) struct Fence {
    /// Since when the backend has answered pings, but has not renewed the leases that have expired.
    reachable_since: Option<Instant>,
}

impl Fence {
    /// Gives new leases to the jobs that are in doubt, and removes those that are no longer the worker's.
    pub(super) async fn renew(&mut self, shared: &Shared, runs: &mut Vec<Run>) -> Result<()> {
        let Err(error) = renew_all(shared, runs).await else {
            self.reachable_since = None;
            return Ok(());
        };
        if let Error::Unsupported { .. } = error {
            // With such a driver, the jobs must never start here. The settler repeats their release, in no particular order.
            for run in mem::take(runs) {
                shared.settle.send(run).await;
            }
        } else if runs.iter().any(is_lost) && self.is_hopeless(shared, &error).await {
            let lost = runs.extract_if(.., |run| is_lost(run));
            give_up(shared, lost.collect(), &error);
        }
        Err(error)
    }

    /// Returns whether to give up the jobs whose leases have expired, so that their queue goes on.
    ///
    /// After an outage, the backend may still renew such leases. So they are only given up once it has answered pings for the time
    /// of a lease. A drain does not wait: it ends with the error of its next claim.
    async fn is_hopeless(&mut self, shared: &Shared, error: &Error) -> bool {
        if !error.is_transient() || shared.is_draining() {
            return true;
        }
        if shared.driver().ping().await.is_err() {
            self.reachable_since = None;
            return false;
        }
        let since = self.reachable_since.get_or_insert_with(Instant::now);
        since.elapsed() >= shared.settings.lease
    }
}

/// Renews leases before the last release of a stopping worker. Repeats a call with a transient error for some seconds.
pub(super) async fn renew_at_stop(shared: &Shared, runs: &mut Vec<Run>) {
    let mut backoff = TransientBackoff::new();
    while let Err(error) = renew_all(shared, runs).await
        && error.is_transient()
        && !shared.must_give_up()
    {
        shared.pause_briefly(&mut backoff).await;
    }
}

async fn renew_all(shared: &Shared, runs: &mut Vec<Run>) -> Result<()> {
    let mut next = 0;
    loop {
        let doubtful = (next..runs.len()).filter(|at| is_in_doubt(&runs[*at]));
        let positions = Vec::from_iter(doubtful.take(MAX_GROUP));
        let Some(&last) = positions.last() else {
            return Ok(());
        };
        let old = positions.iter().map(|at| runs[*at].running.lease().clone());
        let asked = Instant::now();
        let leases = new_leases(shared, old.collect()).await?;
        next = last + 1;
        // Backwards, so that a removal leaves the other positions as they are.
        for (at, lease) in positions.into_iter().zip(leases).rev() {
            if let Some(lease) = lease {
                replace_lease(shared, &mut runs[at], lease, asked);
            } else {
                let mut run = runs.remove(at);
                confirm(shared, &mut run, LeaseOutcome::Lost);
                finish(shared, slice::from_mut(&mut run));
                next -= 1;
            }
        }
    }
}

/// Returns an extended lease with a new token for each lease that was still valid.
async fn new_leases(shared: &Shared, old: Vec<Lease>) -> Result<Vec<Option<Lease>>> {
    let driver = shared.driver();
    let duration = shared.settings.lease;
    let calls = async {
        let leases = driver.replace_tokens(old).await?;
        let outcomes = driver.extend(leases.clone(), duration).await?;
        let if_valid = |(lease, outcome)| (outcome == LeaseOutcome::Done).then_some(lease);
        Ok(leases.into_iter().zip(outcomes).map(if_valid).collect())
    };
    timeout(duration, calls)
        .await
        .unwrap_or(Err(Error::Timeout {
            driver: driver.capabilities().driver,
            operation: "extend",
            after: duration,
        }))
}

fn replace_lease(shared: &Shared, run: &mut Run, lease: Lease, asked: Instant) {
    let job = Reserved {
        lease,
        ..run.running.reserved().clone()
    };
    let job = shared.running.add(job, asked);
    shared.running.set_aside(&job);
    shared.running.remove(&run.running);
    run.running = job;
    run.failures = 0;
}
