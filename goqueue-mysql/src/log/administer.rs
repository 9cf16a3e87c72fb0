//! Administrative calls: delete, purge, requeue, reset, and delete a group.

use std::{collections::BTreeMap, time::Duration};

use goqueue_log::{
    GroupName, Outgoing, PartitionKey, TopicName, marks,
    store::{GroupPartition, PublishRequest},
};
use sqlx::MySqlConnection;
use tokio::time::{Instant, sleep};

use super::{
    Inner,
    collect::{Ends, up_to},
    pages::{OWN, PAGE, Stored, locked, row_id},
    publish::Transaction,
    sql::{self, Word, key, keys},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::send,
    sql::{BEGIN, COMMIT, Message as Text, list, sql},
};

/// How many messages one transaction of a purge removes.
const PURGED_AT_ONCE: u64 = 10_000;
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
        let groups = self.groups(topic).await?;

        text.add(BEGIN);
        let removed = self.put_removal(&mut text, topic, &groups, partition, &[offset]);
        text.add(COMMIT);

        Ok(self.ask(text).await?[removed].matched > 0)
    }

    /// Adds statements that remove messages and their delivery state in every group.
    fn put_removal(
        &self,
        text: &mut Text,
        topic: &TopicName,
        groups: &[GroupName],
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> usize {
        self.put_forgetting(text, topic, groups, partition, offsets);
        text.add(sql!(
            "log/across/remove_some",
            self.prefix(),
            topic = Word::from(topic),
            partition = key(partition),
            offsets = list(offsets.iter().copied())
        ))
    }

    /// Adds statements that remove the delivery state of messages in every group.
    pub(super) fn put_forgetting(
        &self,
        text: &mut Text,
        topic: &TopicName,
        groups: &[GroupName],
        partition: &PartitionKey,
        offsets: &[u64],
    ) {
        // The partition may have waited for one of these messages.
        self.put_updates(text, topic, sql::names(groups), [(partition, 0)], |_| {
            format!("since = LEAST(since, {})", clock::NOW)
        });

        text.add(sql!(
            "log/across/forget_some",
            self.prefix(),
            topic = Word::from(topic),
            partition = key(partition),
            offsets = list(offsets.iter().copied())
        ));
    }

    /// Removes all messages of a topic. It removes them before marking them as collected, so that
    /// an id can be published again as soon as its message is gone, even if the purge is
    /// interrupted.
    pub(super) async fn purge(&self, topic: &TopicName) -> Result<u64, Fault> {
        // Read all partitions with one statement. Pages could miss a partition, since a publish
        // moves it within the index.
        let query = sql!(
            "log/offsets/stored",
            self.prefix(),
            by_pending = self.by_pending(),
            topic = Word::from(topic),
            at = u64::MAX,
            after = "",
            limit = u64::MAX
        );
        let stored = Stored::page(&self.ask(Text::of(&query)).await?[0])?;

        let mut left: Ends<'_> = stored.iter().map(|s| (&s.partition, s.head)).collect();
        let groups = self.groups(topic).await?;
        let mut purged = 0;
        let since = Instant::now();

        while !left.is_empty() {
            let before = left.len();
            for partitions in Vec::from_iter(left.clone()).chunks(PAGE) {
                loop {
                    let purge = || self.purge_once(topic, &groups, partitions);
                    let (removed, ends) = self.shared.transact(purge).await?;
                    purged += removed;
                    if removed < PURGED_AT_ONCE {
                        for partition in ends.keys() {
                            left.remove(partition);
                        }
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
    async fn purge_once<'a>(
        &self,
        topic: &TopicName,
        groups: &[GroupName],
        ends: &[(&'a PartitionKey, u64)],
    ) -> Result<(u64, Ends<'a>), Fault> {
        let word = Word::from(topic);
        let mut session = self.session().await?;

        let mut text = Text::new();
        text.add(BEGIN);
        let mut free: Ends<'a> = ends.iter().copied().collect();
        let mine = self.put_try_lock(&mut text, topic, OWN, &keys(free.keys().copied()));
        let answers = session.open(text).await?;

        let mine = locked(&answers[mine])?;
        free.retain(|partition, _| mine.contains(&row_id("", partition)));
        if free.is_empty() {
            session.roll_back().await;
            return Ok((0, free));
        }

        let mut text = Text::new();
        let limit = format!("LIMIT {PURGED_AT_ONCE}");
        text.add(sql!(
            "log/across/remove",
            self.prefix(),
            topic = word,
            ranges = up_to(&free),
            limit = limit
        ));
        let removed = session.open(text).await?[0].matched;

        let mut text = Text::new();
        if removed < PURGED_AT_ONCE {
            self.put_skips(&mut text, topic, groups, &free);
            self.put_tails(&mut text, topic, free.clone());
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

        let groups = self.groups(letters).await?;
        self.shared
            .transact(|| async {
                let mut session = self.session().await?;
                let connection = session.connection()?;
                let moved = self
                    .requeue_inside(connection, letters, &groups, partition, offsets)
                    .await;
                session.end(moved).await
            })
            .await
    }

    async fn requeue_inside(
        &self,
        connection: &mut MySqlConnection,
        letters: &TopicName,
        groups: &[GroupName],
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
            self.put_removal(&mut text, letters, groups, partition, &moved);
        }
        text.add(COMMIT);
        send(connection, text).await?;

        Ok(moved.len() as u64)
    }

    pub(super) async fn delete_group(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<bool, Fault> {
        let mut text = Text::of(BEGIN);
        let registration = text.add(sql!(
            "log/across/unregister",
            self.prefix(),
            topic = Word::from(topic),
            group = Word::from(group)
        ));
        text.add(COMMIT);
        let was_registered = self.ask(text).await?[registration].matched > 0;

        let mut after = Some(PartitionKey::from_stored(""));
        while let Some(last) = after {
            after = self
                .shared
                .transact(|| self.delete_places(topic, group, &last))
                .await?;
        }

        Ok(was_registered)
    }

    /// Removes a page of the rows of a deleted group, unless it was registered again. Returns the
    /// last partition.
    async fn delete_places(
        &self,
        name: &TopicName,
        member: &GroupName,
        after: &PartitionKey,
    ) -> Result<Option<PartitionKey>, Fault> {
        let topic = Word::from(name);
        let group = Word::from(member);
        let mut session = self.session().await?;

        let mut text = Text::of(BEGIN);
        text.add(sql!("log/across/gate", self.prefix(), topic = topic));
        let known = self.put_is_known(&mut text, name, member);
        let page = text.add(sql!(
            "log/offsets/group_keys",
            self.prefix(),
            topic = topic,
            group = group,
            partition = key(after),
            limit = PAGE
        ));
        let answers = session.open(text).await?;

        let mut page: Vec<_> = answers[page]
            .rows
            .iter()
            .map(sql::partition)
            .collect::<Result<_, _>>()?;
        if page.is_empty() || !answers[known].rows.is_empty() {
            session.roll_back().await;
            return Ok(None);
        }

        let mut text = Text::new();
        text.add(sql!(
            "log/across/delete_places",
            self.prefix(),
            topic = topic,
            group = group,
            partitions = keys(&page)
        ));
        text.add(COMMIT);
        session.finish(text).await?;

        Ok(page.pop())
    }

    pub(super) async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>, Fault> {
        let topic = Word::from(&at.topic);
        let group = Word::from(&at.group);
        let partition = key(&at.partition);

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

                let mut own = None;
                let mut is_known = false;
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
                    to = to,
                    head = head
                ));
                text.add(COMMIT);
                session.finish(text).await?;

                Ok(Some(to))
            })
            .await
    }
}
