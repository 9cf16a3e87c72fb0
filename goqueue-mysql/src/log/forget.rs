//! Removes the offsets of keys that all groups have finished.
//!
//! A call locks the topic's gate as a collection does, and examines one page of the partitions
//! without messages. It locks their own rows, so a publisher either keeps its key or creates it
//! again.

use std::{collections::HashSet, time::Duration};

use goqueue_log::{PartitionKey, TopicName};

use super::{
    Inner,
    pages::{OWN, PAGE, Scan},
    sql::{self, Word, key, keys, keys_or_null},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::Session,
    sql::{COMMIT, Message as Text, sql},
};

/// The next page follows at once if a page has at least this many keys to remove. Otherwise each
/// collection would read all keys that are kept.
const WORTH_GOING_ON: usize = PAGE / 10;

impl Inner {
    pub(super) async fn forget_keys(
        &self,
        topic: &TopicName,
        idle_for: Duration,
    ) -> Result<bool, Fault> {
        let forget = || async {
            let mut session = self.session().await?;
            if !self.enter(&mut session, topic).await? {
                return Ok(false);
            }

            let has_more = self.forget_page(&mut session, topic, idle_for).await;
            session.end(has_more).await
        };

        self.shared.transact(forget).await
    }

    async fn forget_page(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        idle_for: Duration,
    ) -> Result<bool, Fault> {
        let scan = Scan::Forget(topic.clone());
        let (groups, _, now) = self.topic_state(session, topic).await?;

        let after = self.scans.position(&scan).map(|(_, last)| last);
        let query = sql!(
            "log/offsets/finished",
            self.prefix(),
            by_pending = self.by_pending(),
            topic = Word::from(topic),
            partition = key(&after.unwrap_or_else(|| PartitionKey::from_stored(""))),
            limit = PAGE
        );
        let answers = session.open(Text::of(&query)).await?;
        let page = answers[0].rows.iter().map(sql::partition);
        let page = page.collect::<Result<Vec<_>, _>>()?;

        let names = sql::names(&groups);
        let partitions = keys_or_null(&page);
        let mut text = Text::new();
        self.put_try_lock(&mut text, topic, OWN, &partitions);
        text.add(sql!(
            "log/across/in_use",
            self.prefix(),
            topic = Word::from(topic),
            groups = names,
            partitions = partitions,
            at = now.saturating_sub(clock::millis(idle_for).unsigned_abs())
        ));
        let answers = session.open(text).await?;

        let in_use = answers[1..].iter().flat_map(|answer| &answer.rows);
        let in_use = in_use
            .map(sql::partition)
            .collect::<Result<HashSet<_>, _>>()?;

        let mut finished = Vec::new();
        for own in &answers[0].rows {
            let partition = sql::partition(own)?;
            let is_empty =
                row::get::<u64>(own, "last_offset")? == row::get::<u64>(own, "done_offset")?;
            if is_empty && !in_use.contains(&partition) {
                finished.push(partition);
            }
        }

        self.keep_those_with_letters(session, topic, &mut finished)
            .await?;

        let mut text = Text::new();
        if !finished.is_empty() {
            text.add(sql!(
                "log/offsets/forget",
                self.prefix(),
                topic = Word::from(topic),
                groups = format!("{OWN}, {names}"),
                partitions = keys(&finished)
            ));
        }
        text.add(COMMIT);
        session.finish(text).await?;

        let next = page.get(PAGE - 1).map(|last| (0, last.clone()));
        Ok(self.scans.move_to(scan, next) && finished.len() >= WORTH_GOING_ON)
    }

    /// Takes the keys that may have dead letters out of `finished`. Any topic whose name starts
    /// with the name of `topic` counts as a dead-letter topic.
    async fn keep_those_with_letters(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        finished: &mut Vec<PartitionKey>,
    ) -> Result<(), Fault> {
        let mut last = topic.clone();
        while !finished.is_empty() {
            let next = sql!(
                "log/offsets/next_topic",
                self.prefix(),
                topic = Word::from(&last)
            );
            let answers = session.open(Text::of(&next)).await?;
            let Some(found) = answers[0].rows.first() else {
                break;
            };

            last = TopicName::from_stored(row::get::<String>(found, "topic")?);
            if !last.as_str().starts_with(topic.as_str()) {
                break;
            }

            let query = sql!(
                "log/across/with_messages",
                self.prefix(),
                topic = Word::from(&last),
                partitions = keys(&*finished)
            );
            for found in &session.open(Text::of(&query)).await?[0].rows {
                let partition = sql::partition(found)?;
                finished.retain(|other| *other != partition);
            }
        }

        Ok(())
    }
}
