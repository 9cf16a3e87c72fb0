//! Finds partitions with messages, and fetches messages of a partition.
//!
//! A fetch first checks without a lock. If there is something to fetch, it runs a transaction of
//! two round trips: one locks the group's row and reads the messages, the other records the
//! deliveries. Neither acked nor invisible messages are read.

use goqueue_log::{
    Message, PartitionKey,
    store::{Delivered, Fetch, FetchRequest, ReadyRequest, Receipt},
};

use super::{
    Inner,
    look::Look,
    sql::{self, Word, key},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::{Answer, Session},
    sql::{BEGIN, COMMIT, Message as Text, list, sql},
};

impl Inner {
    pub(super) async fn ready(&self, request: &ReadyRequest) -> Result<Vec<PartitionKey>, Fault> {
        let mut text = Text::new();
        text.add(sql!(
            "log/across/ready",
            self.prefix(),
            topic = Word::from(&request.topic),
            group = Word::from(&request.group),
            subscriber = Word::from(&request.subscriber.name),
            instance = request.subscriber.instance,
            is_serial = u8::from(request.is_serial)
        ));
        let answers = self.ask(text).await?;
        answers[0].rows.iter().map(sql::partition).collect()
    }

    pub(super) async fn fetch(&self, request: &FetchRequest) -> Result<Fetch, Fault> {
        self.shared.transact(|| self.fetch_once(request)).await
    }

    async fn fetch_once(&self, request: &FetchRequest) -> Result<Fetch, Fault> {
        let mut session = self.session().await?;
        let look = self.look(&mut session, request).await?;
        if !look.is_held {
            return Ok(Fetch::LeaseLost);
        }
        if !look.is_worth_a_fetch(request.is_serial) {
            return Ok(Fetch::Taken(Vec::new()));
        }
        let found = self.find(&mut session, request, &look).await?;
        let is_held = found.as_ref().is_none_or(|found| found.look.is_held);
        let worth = |found: &Found| found.look.is_worth_a_fetch(request.is_serial);
        let Some(found) = found.filter(|found| is_held && worth(found)) else {
            session.roll_back().await;
            return Ok(if is_held {
                Fetch::Taken(Vec::new())
            } else {
                Fetch::LeaseLost
            });
        };
        let plan = Plan::new(found, request);
        session.finish(self.take_text(request, &plan)).await?;
        Ok(Fetch::Taken(plan.messages))
    }

    /// Adds the statements of the check. Returns the index of their first result.
    fn put_look(&self, text: &mut Text, request: &FetchRequest) -> usize {
        let (at, subscriber) = (&request.at, &request.subscriber);
        text.add(sql!(
            "log/across/look",
            self.prefix(),
            topic = Word::from(&at.topic),
            group = Word::from(&at.group),
            partition = key(&at.partition),
            subscriber = Word::from(&subscriber.name),
            instance = subscriber.instance
        ))
    }

    async fn look(&self, session: &mut Session<'_>, request: &FetchRequest) -> Result<Look, Fault> {
        let mut text = Text::new();
        let place = self.put_look(&mut text, request);
        let answers = session.finish(text).await?;
        Look::read(&answers[place..], &request.at.group)
    }

    /// Locks the group's row for the partition and reads the messages to fetch. Returns `None` if
    /// the state has changed since the check because the group was reset or a message was settled.
    async fn find(
        &self,
        session: &mut Session<'_>,
        request: &FetchRequest,
        look: &Look,
    ) -> Result<Option<Found>, Fault> {
        let (text, [locked, looked, due, unread]) = self.find_text(request, look);
        let answers = session.open(text).await?;
        let own = answers[locked].rows.first();
        let own = own.ok_or_else(|| Fault::Unusable("the group has no row to lock".into()))?;
        let cursor = row::get::<u64>(own, "last_offset")?;
        let relooked = Look::read(&answers[looked..], &request.at.group)?;
        let is_behind = cursor.max(relooked.tail) < look.cursor;
        if is_behind || (request.is_serial && relooked.has_delivered() != look.has_delivered()) {
            return Ok(None);
        }
        let unread = &answers[unread];
        let (limit, end) = (limit(request), look.end());
        Ok(Some(Found {
            end: if unread.rows.len() < limit {
                Some(end)
            } else {
                None
            },
            due: due_messages(&answers[due])?,
            unread: unread
                .rows
                .iter()
                .map(sql::message)
                .collect::<Result<_, _>>()?,
            at: look.now,
            look: relooked,
        }))
    }

    /// Returns the statements that lock and read, and the indexes of four of their results.
    fn find_text(&self, request: &FetchRequest, look: &Look) -> (Text, [usize; 4]) {
        let at = &request.at;
        let (topic, group, partition) = (
            Word::from(&at.topic),
            Word::from(&at.group),
            key(&at.partition),
        );
        let limit = limit(request);
        let is_blocked = request.is_serial && look.has_delivered();
        let end = look.end();
        let mut text = Text::new();
        text.add(BEGIN);
        if look.is_new {
            text.add(sql!(
                "log/across/make_place",
                self.prefix(),
                topic = topic,
                group = group,
                partition = partition,
                cursor = look.cursor,
                watermark = look.watermark
            ));
        }
        let locked = text.add(sql!(
            "log/across/lock_place",
            self.prefix(),
            topic = topic,
            group = group,
            partition = partition
        ));
        let looked = self.put_look(&mut text, request);
        let due = text.add(sql!(
            "log/across/due",
            self.prefix(),
            topic = topic,
            group = group,
            partition = partition,
            at = look.now,
            limit = limit,
            // In a serial partition, messages that were delivered before go first.
            limit_new = if is_blocked { 0 } else { limit }
        ));
        let unread = text.add(sql!(
            "log/across/unread",
            self.prefix(),
            topic = topic,
            partition = partition,
            cursor = look.cursor,
            end = end,
            at = look.now,
            limit = limit
        ));
        (text, [locked, looked, due, unread])
    }

    /// Returns the statements that record the deliveries.
    fn take_text(&self, request: &FetchRequest, plan: &Plan) -> Text {
        let (at, Receipt(receipt)) = (&request.at, request.receipt);
        let (topic, group, partition) = (
            Word::from(&at.topic),
            Word::from(&at.group),
            key(&at.partition),
        );
        let visibility = clock::delay(request.visibility);
        let mut text = Text::new();
        if plan.cursor > plan.old_cursor {
            text.add(sql!(
                "log/across/open",
                self.prefix(),
                topic = topic,
                group = group,
                partition = partition,
                cursor = plan.old_cursor,
                end = plan.cursor,
                at = plan.at,
                receipt = receipt,
                visibility = visibility
            ));
        }
        if !plan.again.is_empty() {
            let offsets = list(plan.again.iter().copied());
            text.add(sql!(
                "log/across/take",
                self.prefix(),
                topic = topic,
                group = group,
                partition = partition,
                offsets = offsets,
                receipt = receipt,
                visibility = visibility
            ));
        }
        if !plan.gone.is_empty() {
            let offsets = list(plan.gone.iter().copied());
            text.add(sql!(
                "log/across/forget",
                self.prefix(),
                topic = topic,
                group = group,
                partition = partition,
                offsets = offsets
            ));
        }
        text.add(sql!(
            "log/across/move_cursor",
            self.prefix(),
            topic = topic,
            group = group,
            partition = partition,
            cursor = plan.cursor
        ));
        text.add(COMMIT);
        text
    }
}

/// Returns the most messages that a fetch may return.
fn limit(request: &FetchRequest) -> usize {
    if request.is_serial { 1 } else { request.max }
}

/// The messages to fetch, read under the lock.
struct Found {
    /// The state under the lock.
    look: Look,
    /// The time that decides what is visible, taken before the messages were read.
    at: u64,
    /// Visible open messages, by offset.
    due: Vec<Due>,
    /// Visible messages after the cursor, by offset.
    unread: Vec<Message>,
    /// The offset up to which they were read, unless that is the last one of them.
    end: Option<u64>,
}

struct Due {
    offset: u64,
    attempt: u32,
    /// Whether its last delivery timed out.
    is_lost: bool,
    /// The message, unless it was deleted.
    message: Option<Message>,
}

fn due_messages(answer: &Answer) -> Result<Vec<Due>, Fault> {
    let due = |row| {
        let is_there = row::get::<Option<&[u8]>>(row, "partition_key")?.is_some();
        Ok(Due {
            offset: row::get(row, "offset")?,
            attempt: row::get(row, "attempt")?,
            is_lost: row::get::<u64>(row, "receipt")? != 0,
            message: is_there.then(|| sql::message(row)).transpose()?,
        })
    };
    answer.rows.iter().map(due).collect()
}

/// The messages to return and the resulting changes.
struct Plan {
    messages: Vec<Delivered>,
    /// Offsets of open messages to redeliver.
    again: Vec<u64>,
    /// Offsets of open messages that were deleted.
    gone: Vec<u64>,
    old_cursor: u64,
    cursor: u64,
    at: u64,
}

impl Plan {
    fn new(found: Found, request: &FetchRequest) -> Self {
        let look = found.look;
        let mut plan = Self {
            messages: Vec::new(),
            again: Vec::new(),
            gone: Vec::new(),
            old_cursor: look.cursor,
            cursor: look.cursor,
            at: found.at,
        };
        let max = limit(request);
        for due in found.due {
            let Some(message) = due.message else {
                plan.gone.push(due.offset);
                continue;
            };
            // It may have crashed its consumer, so it is fetched alone.
            if due.is_lost && !plan.messages.is_empty() {
                return plan;
            }
            plan.again.push(due.offset);
            plan.deliver(message, due.attempt + 1);
            if due.is_lost {
                return plan;
            }
        }
        if request.is_serial && look.has_delivered() {
            return plan;
        }
        let mut is_whole = true;
        for message in found.unread {
            if message.offset <= plan.cursor {
                continue;
            }
            if plan.messages.len() >= max {
                is_whole = false;
                break;
            }
            plan.cursor = message.offset;
            plan.deliver(message, 1);
        }
        if let Some(end) = found.end.filter(|_| is_whole) {
            plan.cursor = plan.cursor.max(end);
        }
        plan
    }

    fn deliver(&mut self, message: Message, attempt: u32) {
        self.messages.push(Delivered { message, attempt });
    }
}
