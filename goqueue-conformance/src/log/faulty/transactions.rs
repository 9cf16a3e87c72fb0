//! The faults in publishing, fetching, settling, collecting and resetting.

use std::time::Duration;

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{
    GroupName, PartitionKey, Published, TopicName,
    store::{
        CollectRequest, Collected, Delivered, Discovered, GroupLag, GroupPartition,
        LogTransactions, OpenMessage, PrefetchRequest, Prefetched, PublishRequest, ReadyRequest,
        Receipt, Settled, Settlement, SubscriberId, Verdict,
    },
};

use super::FaultyLog;
use crate::log::mutants::Fault;

impl FaultyLog {
    /// Settles the messages that match a condition, and leaves them out of the result.
    async fn withhold(
        &self,
        at: &GroupPartition,
        receipt: Receipt,
        taken: &mut Vec<Delivered>,
        is_withheld: impl Fn(u64) -> bool,
        verdict: Verdict,
    ) -> Result<()> {
        let withheld = taken.extract_if(.., |delivered| is_withheld(delivered.message.offset));
        let settlements = Vec::from_iter(withheld.map(|delivered| Settlement {
            partition: at.partition.clone(),
            offset: delivered.message.offset,
            receipt,
            verdict: verdict.clone(),
        }));

        let transactions = self.inner.transactions();
        transactions
            .settle(&at.topic, &at.group, &settlements)
            .await?;
        Ok(())
    }

    /// Returns the request as the fault changes it.
    fn spoiled_request(&self, request: &PrefetchRequest) -> PrefetchRequest {
        let mut request = request.clone();
        match self.fault {
            Fault::FetchesOneByOne => request.partitions.iter_mut().for_each(|p| p.max = 1),
            Fault::FetchesWithoutRoom => {
                request.partitions.iter_mut().for_each(|p| p.max *= 5);
                request.max_messages = usize::MAX;
                request.max_bytes = usize::MAX;
            }
            Fault::IgnoresSerial => request.is_serial = false,
            Fault::ForgetsVisibility => request.visibility = Duration::ZERO,
            _ => {}
        }

        request
    }

    /// Changes the result of a fetch of up to `max` messages from one partition.
    async fn spoil_result(
        &self,
        at: &GroupPartition,
        receipt: Receipt,
        max: usize,
        fetched: &mut Prefetched,
    ) -> Result<()> {
        let taken = &mut fetched.messages;
        match self.fault {
            // Sees only one batch after the watermark, like a query that filters after its limit.
            Fault::FiltersAfterTheLimit => {
                let keys = std::slice::from_ref(&at.partition);
                let offsets = self
                    .inner
                    .offsets()
                    .partitions_by_key(&at.topic, &at.group, keys);
                let watermark = offsets.await?.pop().map_or(0, |found| found.watermark);
                let is_beyond = |offset| offset > watermark + max as u64;
                self.withhold(at, receipt, taken, is_beyond, Verdict::Release)
                    .await?;
            }
            // Moves the reader past uncommitted messages.
            Fault::NumbersBeforeTheCommit => {
                let hidden = self.memory.lock().hidden.clone();
                let is_hidden = |offset| hidden.contains(&(at.partition.clone(), offset));
                self.withhold(at, receipt, taken, is_hidden, Verdict::Ack)
                    .await?;
            }
            Fault::LosesAMessage => {
                let is_third = |offset| offset == 3;
                self.withhold(at, receipt, taken, is_third, Verdict::Ack)
                    .await?;
            }
            Fault::ReversesBatches => taken.reverse(),
            Fault::ForgetsAttempts => taken.iter_mut().for_each(|d| d.attempt = 1),
            // The messages are visible again at once, so the fetcher would never pause.
            Fault::ForgetsVisibility => fetched.has_more = false,
            _ => {}
        }

        let mut memory = self.memory.lock();
        for delivered in &fetched.messages {
            let key = (at.clone(), delivered.message.offset);
            memory.receipts.insert(key, receipt);
        }

        Ok(())
    }

    /// Returns the settlement as the fault changes it.
    fn spoiled(&self, topic: &TopicName, group: &GroupName, item: &Settlement) -> Settlement {
        let mut item = item.clone();
        match (self.fault, &mut item.verdict) {
            (Fault::SettlesByOffset, _) => {
                let at = GroupPartition {
                    topic: topic.clone(),
                    group: group.clone(),
                    partition: item.partition.clone(),
                };
                if let Some(receipt) = self.memory.lock().receipts.get(&(at, item.offset)) {
                    item.receipt = *receipt;
                }
            }
            (Fault::NacksAtOnce, Verdict::Retry { delay, .. }) => *delay = Duration::ZERO,
            (Fault::PostponesAsNack, Verdict::Postpone { delay }) => {
                let delay = *delay;
                let error = None;
                item.verdict = Verdict::Retry { delay, error };
            }
            (Fault::ForgetsTheReason, Verdict::Dead(dead)) => dead.error.clear(),
            _ => {}
        }

        item
    }
}

#[async_trait]
impl LogTransactions for FaultyLog {
    async fn publish(&self, request: &PublishRequest) -> Result<Vec<Published>> {
        let mut published = self.inner.transactions().publish(request).await?;
        if self.fault == Fault::CallsDuplicatesStored {
            for one in &mut published {
                *one = Published::Stored {
                    offset: one.offset(),
                };
            }
        }

        Ok(published)
    }

    async fn prefetch(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>> {
        self.register_late(&request.topic, &request.group).await?;
        let request = self.spoiled_request(request);
        let mut results = self.inner.transactions().prefetch(&request).await?;

        for (wanted, fetched) in request.partitions.iter().zip(&mut results) {
            let at = GroupPartition {
                topic: request.topic.clone(),
                group: request.group.clone(),
                partition: wanted.partition.clone(),
            };
            self.spoil_result(&at, request.receipt, wanted.max, fetched)
                .await?;
        }

        Ok(results)
    }

    async fn confirm(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
    ) -> Result<Vec<Settled>> {
        let transactions = self.inner.transactions();
        transactions.confirm(topic, group, deliveries).await
    }

    async fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Result<Option<Discovered>> {
        self.register_late(topic, group).await?;
        let transactions = self.inner.transactions();
        transactions.discover(topic, group, subscriber, limit).await
    }

    async fn lag(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag> {
        self.inner.transactions().lag(topic, group).await
    }

    async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        keys: &[PartitionKey],
    ) -> Result<Vec<GroupLag>> {
        self.inner.transactions().lags(topic, group, keys).await
    }

    async fn forget_keys(&self, topic: &TopicName, idle_for: Duration) -> Result<bool> {
        self.inner.transactions().forget_keys(topic, idle_for).await
    }

    async fn delete_group(&self, topic: &TopicName, group: &GroupName) -> Result<bool> {
        self.inner.transactions().delete_group(topic, group).await
    }

    async fn ready(&self, request: &ReadyRequest) -> Result<Vec<PartitionKey>> {
        self.register_late(&request.topic, &request.group).await?;
        if self.fault == Fault::PollsEveryPartition {
            let leases = self.inner.leases();
            let leases = leases.list(Some(&request.topic), Some(&request.group));
            return Ok(leases.await?.into_iter().map(|l| l.at.partition).collect());
        }

        let mut request = request.clone();
        request.is_serial &= self.fault != Fault::IgnoresSerial;
        self.inner.transactions().ready(&request).await
    }

    async fn settle(
        &self,
        topic: &TopicName,
        group: &GroupName,
        settlements: &[Settlement],
    ) -> Result<Vec<Settled>> {
        let spoiled = settlements
            .iter()
            .map(|item| self.spoiled(topic, group, item));
        let spoiled: Vec<_> = spoiled.collect();

        let transactions = self.inner.transactions();
        let settled = transactions.settle(topic, group, &spoiled).await?;

        if self.fault == Fault::MovesDeadLetters {
            for item in settlements {
                if matches!(item.verdict, Verdict::Dead(_)) {
                    transactions
                        .delete(topic, &item.partition, item.offset)
                        .await?;
                }
            }
        }

        Ok(settled)
    }

    async fn collect(&self, request: &CollectRequest) -> Result<Collected> {
        let mut request = request.clone();
        match self.fault {
            Fault::KeepsForEver => request.retention = None,
            Fault::CollectsNothing => return Ok(Collected::default()),
            _ => {}
        }

        self.inner.transactions().collect(&request).await
    }

    async fn delete(&self, topic: &TopicName, at: &PartitionKey, offset: u64) -> Result<bool> {
        self.inner.transactions().delete(topic, at, offset).await
    }

    async fn purge(&self, topic: &TopicName) -> Result<u64> {
        self.inner.transactions().purge(topic).await
    }

    async fn requeue(
        &self,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64> {
        self.inner
            .transactions()
            .requeue(letters, partition, offsets)
            .await
    }

    async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>> {
        let to = if self.fault == Fault::ResetsToZero {
            0
        } else {
            to
        };
        self.inner.transactions().reset(at, to).await
    }
}
