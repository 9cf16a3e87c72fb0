//! The store for `queue_offsets`.

use std::{collections::HashMap, time::Duration};

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{
    GroupName, PartitionKey, StartFrom, TopicName,
    store::{OffsetStore, PartitionOffsets, TopicInfo},
};

use super::{
    Inner, MysqlLog, in_turn,
    sql::{self, Word},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::Session,
    sql::{BEGIN, COMMIT, Message as Text, sql},
};

#[async_trait]
impl OffsetStore for MysqlLog {
    async fn register(
        &self,
        topic: &TopicName,
        group: &GroupName,
        start_from: StartFrom,
    ) -> Result<bool> {
        let register = self.0.register(topic, group, start_from);
        self.0.call("register a group", register).await
    }

    async fn partitions(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Vec<PartitionOffsets>> {
        let read = self.0.partitions(topic, group);
        self.0.call("find partitions", read).await
    }

    async fn partitions_by_key(
        &self,
        topic: &TopicName,
        group: &GroupName,
        keys: &[PartitionKey],
    ) -> Result<Vec<PartitionOffsets>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }

        let query = sql!(
            "log/offsets/by_key",
            self.0.prefix(),
            topic = Word::from(topic),
            group = Word::from(group),
            partitions = sql::keys(keys)
        );

        let read = self.0.read_offsets(Text::of(&query));
        self.0.call_in_background("find partitions", read).await
    }

    async fn set_keep_acked(&self, topic: &TopicName, keep: Duration) -> Result<()> {
        let set = sql!(
            "log/offsets/set_keep_acked",
            self.0.prefix(),
            topic = Word::from(topic),
            keep = clock::millis(keep)
        );

        let set = self.0.ask(Text::of(&set));
        self.0.call("change a topic", set).await.map(drop)
    }

    async fn keep_acked(&self, topic: &TopicName) -> Result<Duration> {
        let read = self.0.shared.transact(|| async {
            let mut session = self.0.session().await?;
            let state = self.0.topic_state(&mut session, topic).await;
            session.end(state).await
        });
        let (_, keep, _) = self.0.call("read a topic", read).await?;
        Ok(Duration::from_millis(keep))
    }

    async fn revise(&self, topic: &TopicName, group: &GroupName) -> Result<()> {
        let topic = Word::from(topic);
        let group = Word::from(group);
        let raise = sql!(
            "log/offsets/revise",
            self.0.prefix(),
            topic = topic,
            group = group
        );

        let raise = self.0.ask(Text::of(&raise));
        self.0.call("change a group", raise).await.map(drop)
    }

    async fn revision(&self, topic: &TopicName, group: &GroupName) -> Result<u64> {
        let topic = Word::from(topic);
        let group = Word::from(group);
        let query = sql!(
            "log/offsets/revision",
            self.0.prefix(),
            topic = topic,
            group = group
        );

        let read = async {
            let answers = self.0.ask(Text::of(&query)).await?;
            let found = answers[0].rows.first();
            found.map_or(Ok(0), |found| row::get(found, "kept_offset"))
        };
        self.0
            .call("read a group", in_turn(&self.0.reading, read))
            .await
    }

    async fn topics(&self) -> Result<Vec<TopicInfo>> {
        self.0.call("list topics", self.0.topics()).await
    }

    async fn groups(&self, topic: &TopicName) -> Result<Vec<GroupName>> {
        self.0.call("list groups", self.0.groups(topic)).await
    }
}

impl Inner {
    /// Adds a query for the row that registers a group.
    pub(super) fn put_is_known(
        &self,
        text: &mut Text,
        topic: &TopicName,
        group: &GroupName,
    ) -> usize {
        text.add(sql!(
            "log/offsets/is_known",
            self.prefix(),
            topic = Word::from(topic),
            group = Word::from(group)
        ))
    }

    /// Returns the groups of a topic, how long it keeps acked messages, and the time.
    pub(super) async fn topic_state(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
    ) -> Result<(Vec<GroupName>, u64, u64), Fault> {
        let by_default = clock::millis(topic.default_keep_acked()).unsigned_abs();
        let mut text = Text::new();
        let topic = Word::from(topic);
        text.add(sql!(
            "log/offsets/groups",
            self.prefix(),
            by_pending = self.by_pending(),
            topic = topic
        ));
        text.add(sql!("log/offsets/keep_acked", self.prefix(), topic = topic));
        let answers = session.open(text).await?;

        let groups = answers[0]
            .rows
            .iter()
            .map(sql::group)
            .collect::<Result<_, _>>()?;
        let own = sql::only(&answers[1])?;
        let keep = row::get::<Option<u64>>(own, "keep_acked")?.unwrap_or(by_default);
        Ok((groups, keep, row::get(own, "now_ms")?))
    }

    async fn register(
        &self,
        name: &TopicName,
        member: &GroupName,
        start_from: StartFrom,
    ) -> Result<bool, Fault> {
        let topic = Word::from(name);
        let group = Word::from(member);

        let mut text = Text::new();
        let known = self.put_is_known(&mut text, name, member);
        if !self.ask(text).await?[known].rows.is_empty() {
            return Ok(false);
        }

        self.shared
            .transact(|| async {
                let mut session = self.session().await?;
                let mut text = Text::new();
                text.add(BEGIN);
                // Waits for a running collection, and blocks the next one.
                text.add(sql!("log/across/gate", self.prefix(), topic = topic));
                let known = self.put_is_known(&mut text, name, member);
                let read = text.add(sql!(
                    "log/offsets/is_read",
                    self.prefix(),
                    by_pending = self.by_pending(),
                    topic = topic
                ));
                let answers = session.open(text).await?;
                if !answers[known].rows.is_empty() {
                    session.roll_back().await;
                    return Ok(false);
                }

                let mut text = Text::new();
                text.add(sql!(
                    "log/offsets/register",
                    self.prefix(),
                    is_announced = u8::from(answers[read].rows.is_empty()),
                    topic = topic,
                    group = group
                ));
                if start_from == StartFrom::End {
                    text.add(sql!(
                        "log/offsets/register_at_end",
                        self.prefix(),
                        by_pending = self.by_pending(),
                        topic = topic,
                        group = group
                    ));
                }
                text.add(COMMIT);
                session.finish(text).await?;

                Ok(true)
            })
            .await
    }

    pub(super) async fn partitions(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Vec<PartitionOffsets>, Fault> {
        let topic = Word::from(topic);
        let mut text = Text::new();
        // Read the group's rows before the heads, so that a cursor never appears to be beyond its
        // head.
        text.add(sql!(
            "log/offsets/group_offsets",
            self.prefix(),
            topic = topic,
            group = Word::from(group)
        ));
        text.add(sql!("log/offsets/partitions", self.prefix(), topic = topic));
        let answers = self.ask(text).await?;

        let mut stands = HashMap::with_capacity(answers[0].rows.len());
        for found in &answers[0].rows {
            let key: &[u8] = row::get(found, "partition_key")?;
            let offsets: (u64, u64) = (
                row::get(found, "last_offset")?,
                row::get(found, "done_offset")?,
            );
            stands.insert(key, offsets);
        }

        let default = stands.get(&b""[..]).copied().unwrap_or_default();
        let partition = |found| {
            let key: &[u8] = row::get(found, "partition_key")?;
            let (cursor, watermark) = stands.get(key).copied().unwrap_or(default);
            let tail = row::get(found, "done_offset")?;
            Ok(PartitionOffsets {
                partition: sql::partition(found)?,
                head: row::get(found, "last_offset")?,
                tail,
                // Groups cannot be behind collected messages.
                cursor: cursor.max(tail),
                watermark: watermark.max(tail),
            })
        };
        answers[1].rows.iter().map(partition).collect()
    }

    async fn read_offsets(&self, text: Text) -> Result<Vec<PartitionOffsets>, Fault> {
        let partition = |found| {
            let tail: u64 = row::get(found, "done_offset")?;
            Ok(PartitionOffsets {
                partition: sql::partition(found)?,
                head: row::get(found, "last_offset")?,
                tail,
                cursor: row::get::<u64>(found, "cursor_offset")?.max(tail),
                watermark: row::get::<u64>(found, "acked_offset")?.max(tail),
            })
        };

        self.ask(text).await?[0]
            .rows
            .iter()
            .map(partition)
            .collect()
    }

    async fn topics(&self) -> Result<Vec<TopicInfo>, Fault> {
        let mut text = Text::new();
        text.add(sql!("log/offsets/topics", self.prefix()));
        let answers = self.ask(text).await?;

        let topic = |found| {
            Ok(TopicInfo {
                topic: TopicName::from_stored(row::get::<String>(found, "topic")?),
                partitions: row::get(found, "partitions")?,
                span: row::get(found, "span")?,
                groups: row::get(found, "consumer_groups")?,
            })
        };
        answers[0].rows.iter().map(topic).collect()
    }

    pub(super) async fn groups(&self, topic: &TopicName) -> Result<Vec<GroupName>, Fault> {
        let mut text = Text::new();
        text.add(sql!(
            "log/offsets/groups",
            self.prefix(),
            by_pending = self.by_pending(),
            topic = Word::from(topic)
        ));

        self.ask(text).await?[0]
            .rows
            .iter()
            .map(sql::group)
            .collect()
    }
}
