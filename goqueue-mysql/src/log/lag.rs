//! Measures how many messages a group has not acked, and for how long they have waited.

use std::collections::HashMap;

use goqueue_log::{GroupName, PartitionKey, TopicName, store::GroupLag};
use sqlx::mysql::MySqlRow;

use super::{
    Inner,
    sql::{self, Word, keys_or_null},
};
use crate::{
    clock,
    error::Fault,
    row,
    sql::{Message as Text, sql},
};

impl Inner {
    pub(super) async fn lag(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<GroupLag, Fault> {
        let mut text = Text::new();
        self.put_is_known(&mut text, topic, group);
        let is_announced = match self.ask(text).await?[0].rows.first() {
            Some(registration) => row::get::<u64>(registration, "is_announced")? != 0,
            None => return Ok(GroupLag::default()),
        };

        let mut text = Text::new();
        text.add(sql!(
            "log/across/lag",
            self.prefix(),
            by_pending = self.by_pending(),
            unacked = self.unacked(topic, group),
            oldest = self.oldest(topic, group),
            topic = Word::from(topic),
            group = Word::from(group),
            at = if is_announced { 0 } else { u64::MAX }
        ));
        let answers = self.ask(text).await?;

        let sum = sql::only(&answers[0])?;
        let mut lag = read(sum)?;
        lag.partitions = row::get(sum, "behind")?;
        Ok(lag)
    }

    pub(super) async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: &[PartitionKey],
    ) -> Result<Vec<GroupLag>, Fault> {
        let query = sql!(
            "log/across/lags",
            self.prefix(),
            unacked = self.unacked(topic, group),
            oldest = self.oldest(topic, group),
            topic = Word::from(topic),
            group = Word::from(group),
            partitions = keys_or_null(partitions)
        );

        let mut lags = HashMap::new();
        for found in &self.ask(Text::of(&query)).await?[0].rows {
            lags.insert(sql::partition(found)?, read(found)?);
        }

        let lag = |key| lags.get(key).copied().unwrap_or_default();
        Ok(partitions.iter().map(lag).collect())
    }

    fn unacked(&self, topic: &TopicName, group: &GroupName) -> String {
        let topic = Word::from(topic);
        let group = Word::from(group);
        sql!(
            "log/across/lag_unacked",
            self.prefix(),
            topic = topic,
            group = group
        )
    }

    fn oldest(&self, topic: &TopicName, group: &GroupName) -> String {
        let topic = Word::from(topic);
        let group = Word::from(group);
        sql!(
            "log/across/lag_oldest",
            self.prefix(),
            topic = topic,
            group = group
        )
    }
}

fn read(found: &MySqlRow) -> Result<GroupLag, Fault> {
    let mut lag = GroupLag::default();
    lag.lag = row::get(found, "unacked")?;
    lag.partitions = u64::from(lag.lag > 0);
    lag.age = clock::duration(row::get::<Option<i64>>(found, "age")?.unwrap_or_default());
    Ok(lag)
}
