//! Measures how far a group is behind.

use goqueue_core::error::Result;

use crate::{
    backend::Backend,
    names::{GroupName, TopicName},
    observe::StoreKind,
    store::{GroupLag, PartitionOffsets},
};

/// The most partitions whose lags one call reads.
const PARTITIONS_AT_ONCE: usize = 500;

impl Backend {
    /// Returns the lag of a group over all partitions.
    pub(crate) async fn group_lag(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag> {
        let call = self.inner.transactions().lag(topic, group);
        self.timed(StoreKind::Transactions, "lag", call).await
    }

    /// Returns the lag of a group in each of these partitions.
    pub(crate) async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: &[PartitionOffsets],
    ) -> Result<Vec<GroupLag>> {
        let mut lags = vec![GroupLag::default(); partitions.len()];
        let behind = partitions.iter().enumerate().filter(|(_, o)| o.lag() > 0);

        for chunk in Vec::from_iter(behind).chunks(PARTITIONS_AT_ONCE) {
            let keys = Vec::from_iter(chunk.iter().map(|(_, o)| o.partition.clone()));
            let call = self.inner.transactions().lags(topic, group, &keys);
            let found = self.timed(StoreKind::Transactions, "lags", call).await?;
            for ((index, _), lag) in chunk.iter().zip(found) {
                lags[*index] = lag;
            }
        }

        Ok(lags)
    }
}

impl GroupLag {
    pub(crate) fn sum(lags: impl IntoIterator<Item = Self>) -> Self {
        lags.into_iter().fold(Self::default(), |sum, one| Self {
            lag: sum.lag + one.lag,
            partitions: sum.partitions + one.partitions,
            age: sum.age.max(one.age),
        })
    }
}
