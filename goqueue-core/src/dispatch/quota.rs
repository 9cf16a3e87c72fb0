//! Claims for a caller that may take only so many jobs of some queues.

use std::time::Duration;

use super::{ClaimOptions, Dispatcher, ReserveRequest, Weights};
use crate::{
    driver::{Claim, Driver, QueueShare, Reserved},
    error::Result,
    job::QueueName,
};

/// Decides before each claim how many jobs a queue may give.
pub(crate) trait Quota: Send {
    /// Returns how much of this share may be claimed.
    fn take(&mut self, share: &QueueShare) -> usize;

    /// Reports the result, unless the claim has failed.
    fn claimed(&mut self, queue: &QueueName, claim: &Claim);
}

/// Allows every share.
pub(super) struct Unlimited;

impl Quota for Unlimited {
    fn take(&mut self, share: &QueueShare) -> usize {
        share.share
    }

    fn claimed(&mut self, _: &QueueName, _: &Claim) {}
}

impl dyn Driver {
    /// Reserves the jobs that are ready and within the quota. Never waits.
    pub(crate) async fn claim_within(
        &self,
        request: &ReserveRequest,
        weights: &mut Weights,
        options: ClaimOptions,
        quota: &mut dyn Quota,
    ) -> Result<Vec<Reserved>> {
        let found = self.claim_round(request, weights, options, request.idle, request.wait, quota);
        Ok(found.await?.jobs)
    }
}

impl Dispatcher {
    /// Calls `wake` now, and whenever the queue may have new jobs. Runs until it is dropped, and
    /// accepts no direct dispatch.
    pub(crate) async fn listen(&self, queue: &QueueName, wake: impl Fn()) {
        let queues = vec![QueueShare::new(queue.clone(), 0)];
        let waiting = self
            .waiters
            .wait(&ReserveRequest::new(queues, 0, Duration::ZERO));

        loop {
            wake();
            waiting.woken().await;
        }
    }
}
