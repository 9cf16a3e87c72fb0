//! Finds out when a subscription has nothing left to deliver.

use goqueue_core::error::Result;
use tokio::time::sleep;

use super::{SubscriptionHandle, SubscriptionReport, shared::Shared};
use crate::observe::StoreKind;

impl SubscriptionHandle {
    /// Waits until the program has settled all its deliveries, and the backend has no message that
    /// it could deliver now.
    pub(crate) async fn drained(&self) -> Result<()> {
        let shared = &self.shared;

        // A check first asks for partitions without a lease, and then for those that this
        // subscriber has leased. It misses a partition whose lease is released in between, so two
        // checks in a row have to agree.
        let mut previous = None;
        loop {
            sleep(shared.checked.config.poll_interval).await;
            let counts = shared.counts_if_drained().await?;
            if counts.is_some() && counts == previous {
                return Ok(());
            }
            previous = counts;
        }
    }
}

impl Shared {
    /// Returns the counters of the subscription, unless it has a message or can fetch one.
    async fn counts_if_drained(&self) -> Result<Option<SubscriptionReport>> {
        let counts = self.counts.report();
        if !self.buffer.lock().is_idle() {
            return Ok(None);
        }

        let found = self.discover().await?;
        if found.is_partial || !found.waiting.is_empty() {
            self.wakers.supervisor.notify_one();
            return Ok(None);
        }

        let request = self.ready_request();
        let call = self.backend.inner.transactions().ready(&request);
        let ready = self.backend.timed(StoreKind::Transactions, "ready", call);
        let is_drained = ready.await?.is_empty()
            && self.buffer.lock().is_idle()
            && counts == self.counts.report();
        Ok(is_drained.then_some(counts))
    }
}
