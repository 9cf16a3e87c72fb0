//! Finds messages by time: to deliver them to a group again, or to watch a topic.

use std::{
    collections::{HashMap, VecDeque},
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use goqueue_core::error::{Error, Result};
use tokio::time::{Instant, sleep_until};

use crate::{
    admin::{LogAdmin, STEP},
    message::Message,
    names::{GroupName, PartitionKey, TopicName},
    observe::StoreKind,
    store::GroupPartition,
};

/// The shortest pause between two polls of a tail.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause after a poll is at least this many times its duration, which grows with the stored keys.
const REST: u32 = 4;
/// The most messages that a tail reads with one call.
const TAIL_PAGE: usize = 100;

type Ranges = Vec<(PartitionKey, Range<u64>)>;

impl LogAdmin {
    /// Delivers the messages that were published at or after a time to a group again, in all partitions.
    /// Returns about how many messages that are. The time is compared with the backend's clock.
    ///
    /// Only messages that the log still has can come again; see
    /// [`set_keep_acked`](LogAdmin::set_keep_acked). No message is skipped: a partition with an earlier
    /// message that the group has not acked is replayed from that one. Subscribers may be running, and
    /// lose their deliveries in these partitions. Repeat the call if it was interrupted.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the group does not read the topic; otherwise the backend's error.
    pub async fn replay_since(
        &self,
        topic: &TopicName,
        group: &GroupName,
        since: SystemTime,
    ) -> Result<u64> {
        let offsets = self.0.inner.offsets();
        let groups = self
            .0
            .timed(StoreKind::Offsets, "groups", offsets.groups(topic));
        if !groups.await?.contains(group) {
            return Err(Error::Invalid {
                what: "consumer group",
                given: group.to_string(),
                allowed: "a group that has subscribed to the topic",
            });
        }
        let mut ranges = self.ranges(topic, Some(since)).await?;
        ranges.retain(|(_, range)| !range.is_empty());
        let mut messages = 0;
        for ranges in ranges.chunks(STEP) {
            let starts: HashMap<_, _> = ranges.iter().map(|(key, r)| (key, r.start)).collect();
            let keys = Vec::from_iter(ranges.iter().map(|(key, _)| key.clone()));
            let call = offsets.partitions_by_key(topic, group, &keys);
            for read in self.0.timed(StoreKind::Offsets, "partitions", call).await? {
                let start = starts[&read.partition];
                if read.cursor < start {
                    continue;
                }
                let at = GroupPartition {
                    topic: topic.clone(),
                    group: group.clone(),
                    partition: read.partition,
                };
                let to = read.watermark.min(start - 1);
                let call = self.0.inner.transactions().reset(&at, to);
                let set = self.0.timed(StoreKind::Transactions, "reset", call).await?;
                messages += set.map_or(0, |set| read.cursor.saturating_sub(set));
            }
            self.revise(topic, group).await?;
        }
        Ok(messages)
    }

    /// Returns the messages of a topic as they are published, each partition in order. The stream starts
    /// with the stored messages from `since` on, or without that time at the end of the topic.
    ///
    /// The stream belongs to no group, so it changes nothing. It can miss a message that is collected within
    /// moments, and it returns delayed messages at once. After an error it can be polled again.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached.
    pub async fn tail(
        &self,
        topic: &TopicName,
        since: Option<SystemTime>,
    ) -> Result<BoxStream<'static, Result<Message>>> {
        let start = |(key, range): (PartitionKey, Range<u64>)| match since {
            Some(_) => (key, range.start),
            None => (key, range.end),
        };
        let ranges = self.ranges(topic, since).await?;
        let tail = Tail {
            admin: self.clone(),
            topic: topic.clone(),
            next: ranges.into_iter().map(start).collect(),
            to_read: Vec::new(),
            read: VecDeque::new(),
            poll_at: Instant::now(),
        };
        let next = |mut tail: Tail| async { Some((tail.next().await, tail)) };
        Ok(stream::unfold(tail, next).boxed())
    }

    async fn ranges(&self, topic: &TopicName, since: Option<SystemTime>) -> Result<Ranges> {
        let millis = |time: SystemTime| {
            let millis = time
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis();
            u64::try_from(millis).unwrap_or(u64::MAX)
        };
        let call = self.0.inner.messages().ranges(topic, since.map(millis));
        self.0.timed(StoreKind::Messages, "ranges", call).await
    }
}

struct Tail {
    admin: LogAdmin,
    topic: TopicName,
    /// The first offset that no poll has found yet, for each partition with messages.
    next: HashMap<PartitionKey, u64>,
    /// The offsets that the last poll has found, and that are not read yet.
    to_read: Ranges,
    read: VecDeque<Message>,
    poll_at: Instant,
}

impl Tail {
    async fn next(&mut self) -> Result<Message> {
        loop {
            if let Some(message) = self.read.pop_front() {
                return Ok(message);
            }
            let Some((key, range)) = self.to_read.last_mut() else {
                self.poll().await?;
                continue;
            };
            let backend = &self.admin.0;
            let messages = backend.inner.messages();
            let call = messages.list_from(&self.topic, key, range.start, TAIL_PAGE);
            let mut found = backend.timed(StoreKind::Messages, "list", call).await?;
            found.retain(|message| message.offset < range.end);
            match found.get(TAIL_PAGE - 1) {
                Some(last) => range.start = last.offset + 1,
                None => drop(self.to_read.pop()),
            }
            self.read = found.into();
        }
    }

    async fn poll(&mut self) -> Result<()> {
        sleep_until(self.poll_at).await;
        let asked = Instant::now();
        let ranges = self.admin.ranges(&self.topic, None).await;
        self.poll_at = Instant::now() + PAUSE.max(asked.elapsed() * REST);
        let ranges = ranges?;
        let before = std::mem::take(&mut self.next);
        for (key, range) in ranges.into_iter().rev() {
            // The offsets of a key start again after `key_retention`.
            let known = before.get(&key).filter(|next| **next <= range.end);
            let new = known.map_or(range.start, |next| range.start.max(*next))..range.end;
            self.next.insert(key.clone(), range.end);
            if !new.is_empty() {
                self.to_read.push((key, new));
            }
        }
        Ok(())
    }
}
