//! Gives [kept](super::kept) jobs new lease tokens.
//!
//! A release that has failed may have taken effect, or may still do so at any later time. If the worker started its job, another
//! worker could run it too. Once the job has another token, the late release has no effect.

use std::{mem, slice};

use tokio::time::{Instant, timeout};

use super::{MAX_GROUP, Run, confirm, finish, give_up, release::release};
use crate::{
    context::Interruption,
    driver::{Lease, LeaseOutcome, Reserved},
    error::{Error, Result},
    retry::TransientBackoff,
    worker::Shared,
};

/// For how many leases a reachable backend may fail to replace tokens.
const PATIENCE: u32 = 2;

/// Returns whether the job needs a new token before it may start.
pub(super) fn is_in_doubt(run: &Run) -> bool {
    run.failures > 0 || run.running.interruption() == Some(Interruption::LeaseLost)
}

/// Replaces the tokens of the kept jobs of one queue.
#[derive(Debug, Default)]
pub(super) struct Fence {
    /// Since when the backend has been reachable without replacing them.
    reachable_since: Option<Instant>,
}

impl Fence {
    /// Gives new tokens to the jobs that are in doubt, and removes those that are no longer the worker's.
    ///
    /// If the backend refuses that, the jobs cannot start, but may still be released. If it is hopeless, the worker gives up those
    /// that it cannot release, so that their queue goes on.
    pub(super) async fn replace(&mut self, shared: &Shared, runs: &mut Vec<Run>) -> Result<()> {
        let Err(error) = replace_all(shared, runs).await else {
            self.reachable_since = None;
            return Ok(());
        };
        let is_hopeless = self.is_hopeless(shared).await;
        if error.is_transient() {
            if !is_hopeless {
                return Err(error);
            }
            forget_releases(runs);
        }
        let released = release(shared, runs, false).await;
        if is_hopeless && let Err(error) = &released {
            give_up(shared, mem::take(runs), error);
        }
        if runs.is_empty() {
            self.reachable_since = None;
        }
        released
    }

    /// Notes a failure, and returns whether failures have lasted too long.
    ///
    /// The time of an outage does not count, since even expired leases may still be valid afterwards. A drain counts that time
    /// too, since it has to end.
    async fn is_hopeless(&mut self, shared: &Shared) -> bool {
        if !shared.is_draining() && shared.driver().ping().await.is_err() {
            self.reachable_since = None;
            return false;
        }
        let since = self.reachable_since.get_or_insert_with(Instant::now);
        since.elapsed() >= shared.settings.lease.saturating_mul(PATIENCE)
    }
}

/// Replaces tokens before the last release of a stopping worker. Repeats a call with a transient error for some seconds.
pub(super) async fn replace_at_stop(shared: &Shared, runs: &mut Vec<Run>) {
    let mut backoff = TransientBackoff::new();
    while let Err(error) = replace_all(shared, runs).await
        && error.is_transient()
    {
        if shared.must_give_up() {
            return forget_releases(runs);
        }
        shared.pause_briefly(&mut backoff).await;
    }
}

/// Forgets the failed releases of jobs that may have got new tokens unnoticed. If the next release finds such a lease lost, `confirm`
/// would otherwise count the job as released.
fn forget_releases(runs: &mut [Run]) {
    for run in runs {
        run.failures = 0;
    }
}

async fn replace_all(shared: &Shared, runs: &mut Vec<Run>) -> Result<()> {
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
