//! The first step of a fetch: locks a group's rows, and reads the offsets and open messages of
//! their partitions into a `Look` each.

use std::collections::HashMap;

use goqueue_log::{PartitionKey, store::PrefetchRequest};

use super::{
    Inner,
    sql::{self, Word, keys, keys_or_null},
};
use crate::{
    error::Fault,
    row,
    session::Session,
    sql::{BEGIN, Message as Text, sql},
};

/// The most offsets after the cursor that one fetch covers. Limits how many invisible or deleted
/// messages become open at once.
const WINDOW: u64 = 10_000;

/// The position of a group in a partition, and its open messages.
#[derive(Debug, Default)]
pub(super) struct Look {
    pub(super) now: u64,
    /// Whether this transaction has locked the group's row.
    pub(super) is_locked: bool,
    pub(super) head: u64,
    tail: u64,
    pub(super) cursor: u64,
    pub(super) watermark: u64,
    /// From when the partition waits for a reader; `None` if the row is not locked.
    pub(super) since: Option<u64>,
    /// When the first open message of each kind becomes visible: never delivered, delivered,
    /// postponed.
    first: [Option<u64>; 3],
    /// Until when a postponed message or an earlier reader blocks the partition. For a serial
    /// fetch, every message that was fetched before blocks it too.
    held_until: Option<u64>,
}

/// The partitions whose leases are valid.
pub(super) type Looks = HashMap<PartitionKey, Look>;

impl Inner {
    /// Opens the transaction of a fetch. Waits for a locked row only if no row of the requested
    /// partitions is free.
    pub(super) async fn look(
        &self,
        session: &mut Session<'_>,
        request: &PrefetchRequest,
    ) -> Result<Looks, Fault> {
        let mut looks = self.lock(Text::of(BEGIN), session, request).await?;
        if !looks.values().any(|look| look.is_locked)
            && let Some((key, look)) = looks.iter().find(|(_, look)| look.head > 0)
        {
            // This also creates the row if the partition was leased before it was announced.
            let mut text = Text::new();
            let row = (&request.group, key, look.head, look.now);
            self.put_places(&mut text, &request.topic, vec![row]);
            looks = self.lock(text, session, request).await?;
        }

        let has_open = |look: &Look| look.is_locked && look.cursor > look.watermark;
        let open = request
            .partitions
            .iter()
            .filter(|wanted| looks.get(&wanted.partition).is_some_and(has_open));
        let partitions = keys(open.clone().map(|wanted| &wanted.partition));
        if partitions.is_empty() {
            return Ok(looks);
        }

        let takeovers = open.filter(|wanted| wanted.is_takeover || request.is_serial);
        let query = sql!(
            "log/across/look_open",
            self.prefix(),
            topic = Word::from(&request.topic),
            group = Word::from(&request.group),
            partitions = partitions,
            takeovers = keys_or_null(takeovers.map(|w| &w.partition)),
            is_serial = u8::from(request.is_serial)
        );

        for found in &session.open(Text::of(&query)).await?[0].rows {
            let time = |column| row::get::<Option<u64>>(found, column);
            if let Some(look) = looks.get_mut(&sql::partition(found)?) {
                look.first = [
                    time("first_new")?,
                    time("first_again")?,
                    time("first_held")?,
                ];
                look.held_until = time("last_held")?.max(time("last_in_flight")?);
            }
        }

        Ok(looks)
    }

    /// Sends `text`, locks the group's rows that are free, and reads the offsets.
    async fn lock(
        &self,
        mut text: Text,
        session: &mut Session<'_>,
        request: &PrefetchRequest,
    ) -> Result<Looks, Fault> {
        let topic = Word::from(&request.topic);
        let group = Word::from(&request.group);
        let partitions = keys(request.partitions.iter().map(|wanted| &wanted.partition));

        let locked = self.put_try_lock(&mut text, &request.topic, &group, &partitions);
        let leased = text.add(sql!(
            "log/across/look",
            self.prefix(),
            topic = topic,
            group = group,
            partitions = partitions,
            subscriber = Word::from(&request.subscriber.name),
            instance = request.subscriber.instance
        ));
        let answers = session.open(text).await?;

        let mut looks = Looks::new();
        for found in &answers[leased].rows {
            let number =
                |column| row::get::<Option<u64>>(found, column).map(Option::unwrap_or_default);
            let look = Look {
                now: number("now_ms")?,
                head: number("head")?,
                tail: number("tail")?,
                ..Look::default()
            };
            looks.insert(sql::partition(found)?, look);
        }

        for found in &answers[locked].rows {
            if let Some(look) = looks.get_mut(&sql::partition(found)?) {
                look.is_locked = true;
                // Groups cannot be behind collected messages.
                look.cursor = look.tail.max(row::get(found, "last_offset")?);
                look.watermark = row::get(found, "done_offset")?;
                look.since = row::get(found, "since")?;
            }
        }

        Ok(looks)
    }
}

impl Look {
    /// Returns the offset up to which one fetch may read.
    pub(super) fn end(&self) -> u64 {
        self.head.min(self.cursor.saturating_add(WINDOW))
    }

    /// Returns whether an open message was delivered before.
    pub(super) fn has_delivered(&self) -> bool {
        let [_, again, postponed] = self.first;
        again.is_some() || postponed.is_some()
    }

    /// Returns whether an open message is visible.
    pub(super) fn has_due(&self) -> bool {
        self.first.iter().flatten().any(|at| *at <= self.now)
    }

    /// Returns from when a fetch finds something, unless the partition is drained.
    pub(super) fn due_at(&self, is_serial: bool) -> Option<u64> {
        let [new, again, postponed] = self.first;
        let unread = (self.head > self.cursor).then_some(self.now);
        let times = if is_serial && self.has_delivered() {
            [again, postponed, None, None]
        } else {
            [again, postponed, new, unread]
        };
        times.into_iter().flatten().min().max(self.held_until)
    }
}
