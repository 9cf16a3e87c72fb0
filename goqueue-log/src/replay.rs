//! Finds messages by time: to deliver them to a group again, or to watch a topic.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::{
    StreamExt,
    future::try_join_all,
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
/// The pause after a poll is at least this many times as long as the poll took. A poll takes longer
/// the more keys are stored.
const REST: u32 = 4;
/// The most messages that a tail reads with one call.
const TAIL_PAGE: usize = 100;
/// About how many bytes of messages a tail keeps in memory, beyond one message of each key.
const TAIL_BYTES: usize = 16 << 20;
/// About how much memory a message takes besides its payload and metadata.
const MESSAGE_OVERHEAD: usize = 256;
/// The number of keys that a tail reads at the same time.
const TAIL_CALLS: usize = 8;

type Ranges = Vec<(PartitionKey, Range<u64>)>;

/// The offsets between which a replay moves a group back in one partition.
struct Rewind {
    partition: PartitionKey,
    from: u64,
    to: u64,
}

impl LogAdmin {
    /// Delivers the messages that were published at or after a time to a group again, in all
    /// partitions. Returns the approximate number of these messages. The time is compared with the
    /// backend's clock.
    ///
    /// Only messages that the log still has can come again; see
    /// [`set_keep_acked`](LogAdmin::set_keep_acked). No message is skipped: a partition with an
    /// earlier message that the group has not acked is replayed from that one. Subscribers may be
    /// running, and lose their deliveries in these partitions. Repeat the call if it was
    /// interrupted.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the group does not read the topic; otherwise the backend's error.
    pub async fn replay_since(
        &self,
        topic: &TopicName,
        group: &GroupName,
        since: SystemTime,
    ) -> Result<u64> {
        let mut messages = 0;
        for rewinds in self.rewinds(topic, group, since).await?.chunks(STEP) {
            for rewind in rewinds {
                let at = GroupPartition {
                    topic: topic.clone(),
                    group: group.clone(),
                    partition: rewind.partition.clone(),
                };
                let call = self.0.inner.transactions().reset(&at, rewind.to);
                let set = self.0.timed(StoreKind::Transactions, "reset", call).await?;
                messages += set.map_or(0, |set| rewind.from.saturating_sub(set));
            }

            self.revise(topic, group).await?;
        }

        Ok(messages)
    }

    /// Returns about how many messages [`replay_since`](LogAdmin::replay_since) would deliver
    /// again. Changes nothing.
    ///
    /// # Errors
    /// As for [`replay_since`](LogAdmin::replay_since).
    pub async fn count_replay(
        &self,
        topic: &TopicName,
        group: &GroupName,
        since: SystemTime,
    ) -> Result<u64> {
        let rewinds = self.rewinds(topic, group, since).await?;
        Ok(rewinds.iter().map(|rewind| rewind.from - rewind.to).sum())
    }

    /// Returns the partitions in which a group has read a message that was published at or after a
    /// time.
    async fn rewinds(
        &self,
        topic: &TopicName,
        group: &GroupName,
        since: SystemTime,
    ) -> Result<Vec<Rewind>> {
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

        let mut rewinds = Vec::new();
        for ranges in ranges.chunks(STEP) {
            let starts: HashMap<_, _> = ranges.iter().map(|(key, r)| (key, r.start)).collect();
            let keys = Vec::from_iter(ranges.iter().map(|(key, _)| key.clone()));
            let call = offsets.partitions_by_key(topic, group, &keys);

            for read in self.0.timed(StoreKind::Offsets, "partitions", call).await? {
                let start = starts[&read.partition];
                if read.cursor >= start {
                    rewinds.push(Rewind {
                        partition: read.partition,
                        from: read.cursor,
                        to: read.watermark.min(start - 1),
                    });
                }
            }
        }

        Ok(rewinds)
    }

    /// Returns the messages of a topic in the order in which they are published. The stream starts
    /// with the stored messages from `since` on, or without that time at the end of the topic.
    ///
    /// The stream belongs to no group, so it changes nothing. It can miss a message that is
    /// collected within moments, and it returns delayed messages at once. After an error it can be
    /// polled again.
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
            read: BTreeMap::new(),
            largest: None,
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
    /// The partitions of which no message is in memory, each with the new offsets that are left to
    /// read. The oldest message may be in any of them, so all are read before a message is
    /// returned.
    to_read: Ranges,
    /// The other partitions, ordered by the time of their next message. Each has the messages that
    /// are in memory, and the offsets that are left to read after them.
    read: BTreeMap<(u64, PartitionKey), (VecDeque<Message>, Range<u64>)>,
    /// The size of the largest message so far.
    largest: Option<usize>,
    poll_at: Instant,
}

impl Tail {
    async fn next(&mut self) -> Result<Message> {
        loop {
            self.read_pages().await?;
            let Some(((_, key), (mut page, rest))) = self.read.pop_first() else {
                self.poll().await?;
                continue;
            };

            let message = page.pop_front();
            match page.front() {
                Some(next) => drop(self.read.insert((next.published_at, key), (page, rest))),
                None if rest.is_empty() => {}
                None => self.to_read.push((key, rest)),
            }

            if let Some(message) = message {
                return Ok(message);
            }
        }
    }

    async fn read_pages(&mut self) -> Result<()> {
        while !self.to_read.is_empty() {
            let keys = self.to_read.len() + self.read.len();
            let room = |size: usize| TAIL_BYTES / keys / (size + MESSAGE_OVERHEAD);
            let limit = self.largest.map_or(1, room).clamp(1, TAIL_PAGE);

            let backend = &self.admin.0;
            let rest = self.to_read.len().saturating_sub(TAIL_CALLS);
            let calls = self.to_read[rest..].iter().map(|(key, range)| {
                let call =
                    (backend.inner.messages()).list_from(&self.topic, key, range.start, limit);
                backend.timed(StoreKind::Messages, "list", call)
            });
            let pages = try_join_all(Vec::from_iter(calls)).await?;

            for ((key, range), mut page) in self.to_read.drain(rest..).zip(pages) {
                page.retain(|message| message.offset < range.end);
                self.largest = page.iter().map(Message::size).chain(self.largest).max();

                let after = page
                    .get(limit - 1)
                    .map_or(range.end, |last| last.offset + 1);
                if let Some(first) = page.first() {
                    let place = (first.published_at, key);
                    self.read.insert(place, (page.into(), after..range.end));
                }
            }
        }

        Ok(())
    }

    async fn poll(&mut self) -> Result<()> {
        sleep_until(self.poll_at).await;

        let asked = Instant::now();
        let ranges = self.admin.ranges(&self.topic, None).await;
        self.poll_at = Instant::now() + PAUSE.max(asked.elapsed() * REST);
        let ranges = ranges?;

        let before = std::mem::take(&mut self.next);
        for (key, range) in ranges {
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
