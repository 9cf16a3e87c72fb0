//! Administrative calls: delete, purge, requeue and reset.

use std::{collections::BTreeMap, fmt::Write, time::Duration};

use goqueue_log::{
    Outgoing, PartitionKey, TopicName, marks,
    store::{GroupPartition, PublishRequest},
};
use sqlx::MySqlConnection;
use tokio::time::{Instant, sleep};

use super::{
    Inner,
    publish::Transaction,
    sql::{self, Word, key, keys},
};
use crate::{
    error::Fault,
    row,
    session::send,
    sql::{BEGIN, COMMIT, Message as Text, joined, list, sql},
};

/// How many messages one transaction of a purge removes.
const PURGED_AT_ONCE: u64 = 10_000;
/// How many partitions one transaction of a purge covers.
const PARTITIONS_AT_ONCE: usize = 100;
/// How long a purge waits before it retries partitions that are being published to.
const PURGE_PAUSE: Duration = Duration::from_millis(100);

impl Inner {
    pub(super) async fn delete(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<bool, Fault> {
        let mut text = Text::new();
        text.add(BEGIN);
        let removed = self.put_removal(&mut text, topic, partition, &[offset]);
        text.add(COMMIT);
        Ok(self.ask(text).await?[removed].matched > 0)
    }

    /// Adds statements that remove messages and their delivery state in every group.
    fn put_removal(
        &self,
        text: &mut Text,
        topic: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> usize {
        let (topic, partition) = (Word::from(topic), key(partition));
        let offsets = list(offsets.iter().copied());
        let removed = text.add(sql!(
            "log/across/remove_some",
            self.prefix(),
            topic = topic,
            partition = partition,
            offsets = offsets
        ));
        text.add(sql!(
            "log/across/forget_some",
            self.prefix(),
            topic = topic,
            partition = partition,
            offsets = offsets
        ));
        removed
    }

    /// Removes messages before marking them as collected, so that an id can be published again as
    /// soon as its message is gone, even if the purge is interrupted.
    pub(super) async fn purge(&self, topic: &TopicName) -> Result<u64, Fault> {
        let mut text = Text::new();
        text.add(sql!(
            "log/offsets/partitions",
            self.prefix(),
            topic = Word::from(topic)
        ));
        let mut left = BTreeMap::new();
        for found in &self.ask(text).await?[0].rows {
            left.insert(
                sql::partition(found)?,
                row::get::<u64>(found, "last_offset")?,
            );
        }
        let (mut purged, since) = (0, Instant::now());
        while !left.is_empty() {
            let before = left.len();
            for partitions in Vec::from_iter(left.keys().cloned()).chunks(PARTITIONS_AT_ONCE) {
                loop {
                    let purge = || self.purge_once(topic, partitions, &left);
                    let (removed, ends) = self.shared.transact(purge).await?;
                    purged += removed;
                    if removed < PURGED_AT_ONCE {
                        left.retain(|partition, _| !ends.contains_key(partition));
                        break;
                    }
                }
            }
            if left.len() == before {
                // Open transactions publish to all of these partitions. Waiting for them under a
                // lock would block all other publishers.
                if since.elapsed() > self.shared.settings.answer_timeout {
                    let count = left.len();
                    return Err(Fault::Unusable(format!(
                        "removed {purged} messages; {count} more partitions are locked by open \
                         transactions that publish to them"
                    )));
                }
                sleep(PURGE_PAUSE).await;
            }
        }
        Ok(purged)
    }

    /// Removes messages of some partitions up to the offsets in `ends`. Skips partitions that open
    /// transactions publish to. Returns the number removed, and the partitions covered.
    async fn purge_once(
        &self,
        topic: &TopicName,
        partitions: &[PartitionKey],
        ends: &BTreeMap<PartitionKey, u64>,
    ) -> Result<(u64, BTreeMap<PartitionKey, u64>), Fault> {
        let word = Word::from(topic);
        let mut session = self.session().await?;
        let mut text = Text::new();
        text.add(BEGIN);
        let locked = text.add(sql!(
            "log/across/lock_tails",
            self.prefix(),
            topic = word,
            partitions = keys(partitions)
        ));
        let mut free = BTreeMap::new();
        for found in &session.open(text).await?[locked].rows {
            let partition = sql::partition(found)?;
            if let Some(end) = ends.get(&partition) {
                free.insert(partition, *end);
            }
        }
        if free.is_empty() {
            session.roll_back().await;
            return Ok((0, free));
        }
        let ranges = joined(&free, " OR ", |text, (partition, end)| {
            let key = key(partition);
            write!(text, "(partition_key = {key} AND `offset` <= {end})")
        });
        let mut text = Text::new();
        let limit = format!("LIMIT {PURGED_AT_ONCE}");
        text.add(sql!(
            "log/across/remove",
            self.prefix(),
            topic = word,
            ranges = ranges,
            limit = limit
        ));
        let removed = session.open(text).await?[0].matched;
        let mut text = Text::new();
        if removed < PURGED_AT_ONCE {
            let places = joined(&free, " UNION ALL ", |text, (partition, end)| {
                let key = key(partition);
                write!(text, "SELECT {key} AS partition_key, {end} AS tail")
            });
            text.add(sql!(
                "log/across/purge_open",
                self.prefix(),
                topic = word,
                ranges = ranges
            ));
            text.add(sql!(
                "log/across/move_tails",
                self.prefix(),
                topic = word,
                places = places
            ));
        }
        text.add(COMMIT);
        session.finish(text).await?;
        Ok((removed, free))
    }

    pub(super) async fn requeue(
        &self,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64, Fault> {
        if offsets.is_empty() {
            return Ok(0);
        }
        self.shared
            .transact(|| async {
                let mut session = self.session().await?;
                let connection = session.connection()?;
                let moved = self
                    .requeue_inside(connection, letters, partition, offsets)
                    .await;
                session.end(moved).await
            })
            .await
    }

    async fn requeue_inside(
        &self,
        connection: &mut MySqlConnection,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64, Fault> {
        let mut text = Text::new();
        text.add(BEGIN);
        let found = text.add(sql!(
            "log/across/lock_letters",
            self.prefix(),
            topic = Word::from(letters),
            partition = key(partition),
            offsets = list(offsets.iter().copied())
        ));
        let answers = send(connection, text).await?;
        let mut moved = Vec::new();
        let mut back: BTreeMap<TopicName, Vec<Outgoing>> = BTreeMap::new();
        for row in &answers[found].rows {
            let letter = sql::message(row)?;
            let Some((topic, id, metadata)) = marks::requeued(&letter) else {
                continue;
            };
            moved.push(letter.offset);
            back.entry(topic).or_default().push(Outgoing {
                id,
                partition: letter.partition,
                payload: letter.payload,
                metadata,
            });
        }
        for (topic, messages) in back {
            let request = PublishRequest {
                topic,
                messages,
                delay: Duration::ZERO,
            };
            self.append(connection, &request, Transaction::Open).await?;
        }
        let mut text = Text::new();
        if !moved.is_empty() {
            self.put_removal(&mut text, letters, partition, &moved);
        }
        text.add(COMMIT);
        send(connection, text).await?;
        Ok(moved.len() as u64)
    }

    pub(super) async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>, Fault> {
        let (topic, group, partition) = (
            Word::from(&at.topic),
            Word::from(&at.group),
            key(&at.partition),
        );
        self.shared
            .transact(|| async {
                let mut session = self.session().await?;
                let mut text = Text::new();
                text.add(BEGIN);
                // Keeps a collection from removing messages that will be read again.
                text.add(sql!("log/across/gate", self.prefix(), topic = topic));
                let bounds = text.add(sql!(
                    "log/across/bounds",
                    self.prefix(),
                    topic = topic,
                    group = group,
                    partition = partition
                ));
                let answers = session.open(text).await?;
                let (mut own, mut is_known) = (None, false);
                for found in &answers[bounds].rows {
                    if row::get::<String>(found, "consumer_group")?.is_empty() {
                        let offsets: (u64, u64) = (
                            row::get(found, "last_offset")?,
                            row::get(found, "done_offset")?,
                        );
                        own = Some(offsets);
                    } else {
                        is_known = true;
                    }
                }
                let Some((head, tail)) = own.filter(|_| is_known) else {
                    session.roll_back().await;
                    return Ok(None);
                };
                let to = to.clamp(tail, head);
                let mut text = Text::new();
                text.add(sql!(
                    "log/across/reset_place",
                    self.prefix(),
                    topic = topic,
                    group = group,
                    partition = partition,
                    to = to
                ));
                text.add(COMMIT);
                session.finish(text).await?;
                Ok(Some(to))
            })
            .await
    }
}
