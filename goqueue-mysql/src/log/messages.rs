//! The store for `queue_messages`.

use std::ops::Range;

use async_trait::async_trait;
use goqueue_core::{
    Result,
    driver::{Page, PageRequest},
};
use goqueue_log::{
    Message, MessageId, PartitionKey, TopicName,
    store::{MessageStore, TopicSize},
};

use super::{
    Inner, MysqlLog,
    sql::{self, Word, key},
};
use crate::{
    clock,
    error::Fault,
    row,
    sql::{Message as Text, sql},
};

#[async_trait]
impl MessageStore for MysqlLog {
    async fn list(
        &self,
        topic: &TopicName,
        partition: Option<&PartitionKey>,
        page: PageRequest,
    ) -> Result<Page<Message>> {
        let list = self.0.list_messages(topic, partition, &page);
        self.0.call("list messages", list).await
    }

    async fn list_from(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
        limit: usize,
    ) -> Result<Vec<Message>> {
        let query = sql!(
            "log/messages/list",
            self.0.prefix(),
            topic = Word::from(topic),
            which = format!("AND partition_key = {}", key(partition)),
            after = format!("AND `offset` >= {offset}"),
            limit = limit
        );

        let list = async {
            let answers = self.0.ask(Text::of(&query)).await?;
            answers[0].rows.iter().map(sql::message).collect()
        };
        self.0.call("list messages", list).await
    }

    async fn ranges(
        &self,
        topic: &TopicName,
        since: Option<u64>,
    ) -> Result<Vec<(PartitionKey, Range<u64>)>> {
        let query = sql!(
            "log/across/ranges",
            self.0.prefix(),
            by_pending = self.0.by_pending(),
            topic = Word::from(topic),
            at = since.unwrap_or_default()
        );

        let find = async {
            let mut ranges = Vec::new();
            for found in &self.0.ask(Text::of(&query)).await?[0].rows {
                let earlier: u64 = row::get(found, "earlier")?;
                let head: u64 = row::get(found, "last_offset")?;
                ranges.push((sql::partition(found)?, earlier + 1..head + 1));
            }
            Ok(ranges)
        };
        self.0.call("find messages by time", find).await
    }

    async fn newest(&self, topic: &TopicName, skip: usize, limit: usize) -> Result<Vec<Message>> {
        let query = sql!(
            "log/messages/newest",
            self.0.prefix(),
            topic = Word::from(topic),
            skip = skip,
            limit = limit
        );

        let list = async {
            let answers = self.0.ask(Text::of(&query)).await?;
            answers[0].rows.iter().map(sql::message).collect()
        };
        self.0.call("list the newest messages", list).await
    }

    async fn find(&self, topic: &TopicName, id: &MessageId) -> Result<Vec<Message>> {
        let mut text = Text::new();
        text.add(sql!(
            "log/messages/find",
            self.0.prefix(),
            topic = Word::from(topic),
            id = sql::id(id)
        ));

        let find = async {
            let answers = self.0.ask(text).await?;
            answers[0].rows.iter().map(sql::message).collect()
        };
        self.0.call("find a message", find).await
    }

    async fn size(&self, topic: &TopicName) -> Result<TopicSize> {
        self.0
            .call("read the size of a topic", self.0.size(topic))
            .await
    }
}

impl Inner {
    async fn list_messages(
        &self,
        topic: &TopicName,
        partition: Option<&PartitionKey>,
        page: &PageRequest,
    ) -> Result<Page<Message>, Fault> {
        let which = partition.map_or(String::new(), |partition| {
            format!("AND partition_key = {}", key(partition))
        });
        let after = match &page.after {
            None => String::new(),
            Some(text) => after(text)?,
        };

        let mut text = Text::new();
        text.add(sql!(
            "log/messages/list",
            self.prefix(),
            topic = Word::from(topic),
            which = which,
            after = after,
            limit = page.limit.saturating_add(1)
        ));
        let answers = self.ask(text).await?;

        let rows = &answers[0].rows;
        let items: Vec<Message> = rows
            .iter()
            .take(page.limit)
            .map(sql::message)
            .collect::<Result<_, _>>()?;
        let next = (rows.len() > items.len()).then(|| items.last().map(place_of));
        Ok(Page {
            next: next.flatten(),
            items,
        })
    }

    async fn size(&self, topic: &TopicName) -> Result<TopicSize, Fault> {
        let mut text = Text::new();
        text.add(sql!(
            "log/messages/size",
            self.prefix(),
            topic = Word::from(topic)
        ));
        let answers = self.ask(text).await?;

        let Some(found) = answers[0].rows.first() else {
            return Ok(TopicSize::default());
        };
        let oldest: Option<i64> = row::get(found, "oldest")?;
        Ok(TopicSize {
            messages: row::get(found, "messages")?,
            bytes: row::get(found, "bytes")?,
            delayed: row::get(found, "delayed_messages")?,
            oldest: oldest.map(clock::duration),
        })
    }
}

/// Returns the page cursor after this message.
fn place_of(message: &Message) -> String {
    format!("{}:{}", message.offset, message.partition)
}

fn after(text: &str) -> Result<String, Fault> {
    let place = text.split_once(':').and_then(|(offset, partition)| {
        Some((
            offset.parse::<u64>().ok()?,
            PartitionKey::new(partition).ok()?,
        ))
    });
    let Some((offset, partition)) = place else {
        return Err(Fault::Refused(goqueue_core::Error::Invalid {
            what: "page",
            given: text.into(),
            allowed: "the `next` of the previous page",
        }));
    };

    let key = key(&partition);
    Ok(format!(
        "AND (partition_key > {key} OR (partition_key = {key} AND `offset` > {offset}))"
    ))
}
