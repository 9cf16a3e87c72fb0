//! The faults in publishing, fetching, settling, collecting and resetting.

use std::time::Duration;

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{
    GroupName, PartitionKey, Published, TopicName,
    store::{
        CollectRequest, Collected, Delivered, Fetch, FetchRequest, GroupPartition, LogTransactions,
        PartitionOffsets, PublishRequest, ReadyRequest, Settled, Settlement, Verdict,
    },
};

use super::FaultyLog;
use crate::log::mutants::Fault;

impl FaultyLog {
    async fn settle_quietly(
        &self,
        request: &FetchRequest,
        taken: &[Delivered],
        verdict: &Verdict,
    ) -> Result<()> {
        let settlements: Vec<_> = taken
            .iter()
            .map(|delivered| Settlement {
                partition: request.at.partition.clone(),
                offset: delivered.message.offset,
                receipt: request.receipt,
                verdict: verdict.clone(),
            })
            .collect();

        let GroupPartition { topic, group, .. } = &request.at;
        self.inner
            .transactions()
            .settle(topic, group, &settlements)
            .await?;
        Ok(())
    }

    /// Fetches only messages within one batch after the watermark, like a query that filters after
    /// its limit.
    async fn within_window(
        &self,
        request: &FetchRequest,
        watermark: u64,
        taken: Vec<Delivered>,
    ) -> Result<Vec<Delivered>> {
        let last = watermark + request.max as u64;
        let (seen, unseen): (Vec<_>, Vec<_>) =
            taken.into_iter().partition(|d| d.message.offset <= last);

        self.settle_quietly(request, &unseen, &Verdict::Release)
            .await?;
        Ok(seen)
    }

    /// Moves a reader past uncommitted messages.
    async fn past_hidden(
        &self,
        request: &FetchRequest,
        taken: Vec<Delivered>,
    ) -> Result<Vec<Delivered>> {
        let hidden = self.memory.lock().hidden.clone();
        let (gone, seen): (Vec<_>, Vec<_>) = taken
            .into_iter()
            .partition(|d| hidden.contains(&(request.at.partition.clone(), d.message.offset)));

        self.settle_quietly(request, &gone, &Verdict::Ack).await?;
        Ok(seen)
    }

    async fn fetch_with(&self, request: &FetchRequest) -> Result<Fetch> {
        let mut request = request.clone();
        match self.fault {
            Fault::FetchesOneByOne => request.max = 1,
            Fault::FetchesWithoutRoom => request.max *= 5,
            Fault::IgnoresSerial => request.is_serial = false,
            Fault::ForgetsVisibility => request.visibility = Duration::ZERO,
            _ => {}
        }

        let GroupPartition { topic, group, .. } = &request.at;
        let offsets = self.inner.offsets().partitions(topic, group).await?;
        let standing = offsets
            .into_iter()
            .find(|o| o.partition == request.at.partition);

        let fetched = self.inner.transactions().fetch(&request).await?;
        let Fetch::Taken(mut taken) = fetched else {
            return Ok(fetched);
        };

        match self.fault {
            Fault::FiltersAfterTheLimit => {
                let watermark = standing.map(|o| o.watermark).unwrap_or_default();
                taken = self.within_window(&request, watermark, taken).await?;
            }
            Fault::NumbersBeforeTheCommit => taken = self.past_hidden(&request, taken).await?,
            Fault::ReversesBatches => taken.reverse(),
            Fault::ForgetsAttempts => taken.iter_mut().for_each(|d| d.attempt = 1),
            Fault::LosesAMessage => taken.truncate(taken.len() - usize::from(taken.len() > 2)),
            _ => {}
        }

        let mut memory = self.memory.lock();
        for delivered in &taken {
            let key = (request.at.clone(), delivered.message.offset);
            memory.receipts.insert(key, request.receipt);
        }
        drop(memory);

        Ok(Fetch::Taken(taken))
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

    async fn fetch(&self, request: &FetchRequest) -> Result<Fetch> {
        self.register_late(&request.at.topic, &request.at.group)
            .await?;
        self.fetch_with(request).await
    }

    async fn active(&self, topic: &TopicName, group: &GroupName) -> Result<Vec<PartitionOffsets>> {
        self.inner.transactions().active(topic, group).await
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
