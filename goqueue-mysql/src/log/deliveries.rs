//! The store for `queue_delivery_state`.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{
    GroupName, PartitionKey, TopicName,
    store::{DeliveryState, DeliveryStateStore, GroupPartition, OpenMessage, Receipt, Settled},
};
use sqlx::mysql::MySqlRow;

use super::{
    Inner, MysqlLog,
    sql::{self, Word, key, open_messages},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::Answer,
    sql::{BEGIN, COMMIT, Message as Text, sql},
};

/// The kind of an open message that blocks its partition.
const POSTPONED: u8 = 2;
/// The most messages that one transaction makes due.
const RETRIES_AT_ONCE: usize = 500;

#[async_trait]
impl DeliveryStateStore for MysqlLog {
    async fn extend(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
        by: Duration,
    ) -> Result<Vec<Settled>> {
        let extend = self.0.extend(topic, group, deliveries, by);
        self.0.call("extend", extend).await
    }

    async fn retry_now(&self, topic: &TopicName, group: &GroupName) -> Result<u64> {
        let mut due = 0;
        let mut from = PartitionKey::from_stored("");
        loop {
            let page = self.0.retrying(topic, group, &from);
            let page = self.0.call("read deliveries", page).await?;
            let outcomes = self.extend(topic, group, &page, Duration::ZERO).await?;
            due += outcomes.iter().filter(|one| **one == Settled::Done).count() as u64;

            // The last partition of a full page may have more messages. Messages that are due now
            // are not listed again.
            match page.get(RETRIES_AT_ONCE - 1) {
                Some(last) => from = last.partition.clone(),
                None => return Ok(due),
            }
        }
    }

    async fn of_message(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<Vec<(GroupName, DeliveryState)>> {
        let mut text = Text::new();
        text.add(sql!(
            "log/deliveries/of_message",
            self.0.prefix(),
            topic = Word::from(topic),
            partition = key(partition),
            offset = offset
        ));

        let read = async {
            let answers = self.0.ask(text).await?;
            let known = |row| Ok((sql::group(row)?, state(row)?));
            answers[0].rows.iter().map(known).collect()
        };
        self.0.call("read deliveries", read).await
    }

    async fn open(&self, at: &GroupPartition, limit: usize) -> Result<Vec<DeliveryState>> {
        let mut text = Text::new();
        text.add(sql!(
            "log/deliveries/open",
            self.0.prefix(),
            topic = Word::from(&at.topic),
            partition = key(&at.partition),
            group = Word::from(&at.group),
            limit = limit
        ));

        let read = async { self.0.ask(text).await?[0].rows.iter().map(state).collect() };
        self.0.call("read deliveries", read).await
    }
}

impl Inner {
    /// Returns messages that wait for a retry. They have the receipt 0, as has every message that
    /// is not in flight.
    async fn retrying(
        &self,
        topic: &TopicName,
        group: &GroupName,
        from: &PartitionKey,
    ) -> Result<Vec<OpenMessage>, Fault> {
        let list = sql!(
            "log/deliveries/retrying",
            self.prefix(),
            topic = Word::from(topic),
            group = Word::from(group),
            partition = key(from),
            limit = RETRIES_AT_ONCE
        );

        let open = |row| {
            Ok(OpenMessage {
                partition: sql::partition(row)?,
                offset: row::get(row, "offset")?,
                receipt: Receipt(0),
            })
        };
        let answers = self.ask(Text::of(&list)).await?;
        answers[0].rows.iter().map(open).collect()
    }

    /// Makes the attempts of deliveries count. Reads which of them were valid only if not all were.
    pub(super) async fn confirm(
        &self,
        topic: &TopicName,
        group: &GroupName,
        open: &[OpenMessage],
    ) -> Result<Vec<Settled>, Fault> {
        if open.is_empty() {
            return Ok(Vec::new());
        }

        let topic = Word::from(topic);
        let group = Word::from(group);
        let deliveries = open_messages(open);
        let confirm = sql!(
            "log/deliveries/confirm",
            self.prefix(),
            topic = topic,
            group = group,
            deliveries = deliveries
        );
        if self.ask(Text::of(&confirm)).await?[0].matched == open.len() as u64 {
            return Ok(vec![Settled::Done; open.len()]);
        }

        let valid = sql!(
            "log/across/deliveries",
            self.prefix(),
            topic = topic,
            group = group,
            deliveries = deliveries
        );
        outcomes(open, &self.ask(Text::of(&valid)).await?[0])
    }

    async fn extend(
        &self,
        name: &TopicName,
        group: &GroupName,
        open: &[OpenMessage],
        by: Duration,
    ) -> Result<Vec<Settled>, Fault> {
        if open.is_empty() {
            return Ok(Vec::new());
        }
        let topic = Word::from(name);
        let group = Word::from(group);
        let deliveries = open_messages(open);

        let mut text = Text::new();
        text.add(BEGIN);
        // Locks the group's rows, so that a fetch that saw a message as visible does not return it
        // after the extension. The new timeout may also be earlier than the old one. All partitions
        // get the value 0, so that they share one statement.
        let partitions: BTreeSet<_> = open.iter().map(|open| (&open.partition, 0)).collect();
        self.put_updates(&mut text, name, &group, partitions, |_| {
            format!("since = LEAST(since, {})", clock::NOW)
        });

        let found = text.add(sql!(
            "log/deliveries/under_receipt",
            self.prefix(),
            topic = topic,
            group = group,
            deliveries = deliveries
        ));
        text.add(sql!(
            "log/deliveries/extend",
            self.prefix(),
            topic = topic,
            group = group,
            deliveries = deliveries,
            by = clock::delay(by)
        ));
        text.add(COMMIT);

        outcomes(open, &self.ask(text).await?[found])
    }
}

/// Returns which of the deliveries are among the valid ones.
fn outcomes(open: &[OpenMessage], valid: &Answer) -> Result<Vec<Settled>, Fault> {
    let mut held = HashSet::new();
    for row in &valid.rows {
        let place = (sql::partition(row)?, row::get::<u64>(row, "offset")?);
        held.insert((place, row::get::<u64>(row, "receipt")?));
    }

    let outcome = |open: &OpenMessage| {
        let place = (open.partition.clone(), open.offset);
        if held.contains(&(place, open.receipt.0)) {
            Settled::Done
        } else {
            Settled::Lost
        }
    };
    Ok(open.iter().map(outcome).collect())
}

fn state(row: &MySqlRow) -> Result<DeliveryState, Fault> {
    let invisible: i64 = row::get(row, "invisible")?;
    Ok(DeliveryState {
        offset: row::get(row, "offset")?,
        attempt: row::get(row, "attempt")?,
        invisible_for: clock::duration(invisible),
        is_holding: row::get::<u8>(row, "kind")? == POSTPONED,
        last_error: row::get(row, "last_error")?,
    })
}
