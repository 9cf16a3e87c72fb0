//! Measures how far a group is behind.

use goqueue_core::error::{Error, Result};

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
        let call = async {
            match self.inner.transactions().lag(topic, group).await {
                Err(Error::Unsupported { .. }) => self.add_up(topic, group).await,
                lag => lag,
            }
        };
        self.timed(StoreKind::Transactions, "lag", call).await
    }

    async fn add_up(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag> {
        let partitions = self.inner.offsets().partitions(topic, group).await?;
        let lags = self.lags(topic, group, &partitions).await?;
        Ok(GroupLag::sum(lags))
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
            let call = async {
                match self.inner.transactions().lags(topic, group, &keys).await {
                    Err(Error::Unsupported { .. }) => {
                        let offsets = Vec::from_iter(chunk.iter().map(|(_, o)| *o));
                        self.lags_from_watermarks(topic, &offsets).await
                    }
                    found => found,
                }
            };

            // The label is `ages` and not `lags`, so that metrics stay compatible with 0.1.0.
            let found = self.timed(StoreKind::Messages, "ages", call).await?;
            for ((index, _), lag) in chunk.iter().zip(found) {
                lags[*index] = lag;
            }
        }

        Ok(lags)
    }

    async fn lags_from_watermarks(
        &self,
        topic: &TopicName,
        behind: &[&PartitionOffsets],
    ) -> Result<Vec<GroupLag>> {
        let places = Vec::from_iter(behind.iter().map(|o| (o.partition.clone(), o.watermark)));
        let ages = self.inner.messages().ages(topic, &places).await?;

        let lags = behind.iter().zip(ages).map(|(offsets, age)| GroupLag {
            lag: offsets.lag(),
            partitions: 1,
            age: age.unwrap_or_default(),
        });
        Ok(lags.collect())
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
