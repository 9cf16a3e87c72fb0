//! Finds leased partitions with messages, and fetches from them.
//!
//! A fetch is one transaction of three to five round trips, for any number of partitions: it locks
//! the group's rows, reads the visible messages, and records those that it returns. Neither acked
//! nor invisible messages are read.

use std::collections::HashMap;

use goqueue_log::{
    Message, PartitionKey,
    store::{Delivered, PrefetchRequest, Prefetched, ReadyRequest, Receipt},
};

use super::{
    Inner,
    choose::{Budget, Candidate, Part},
    look::Look,
    sql::{self, Word, key, keys},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::Session,
    sql::{COMMIT, Message as Text, sql},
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

    pub(super) async fn fetch(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>, Fault> {
        self.shared.transact(|| self.fetch_once(request)).await
    }

    async fn fetch_once(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>, Fault> {
        let mut session = self.session().await?;
        let looks = self.look(&mut session, request).await?;
        let nothing = Look::default();
        let now = looks.values().next().map_or(0, |look| look.now);

        let mut parts = Vec::new();
        let mut left = request.max_messages;
        for wanted in &request.partitions {
            let look = looks.get(&wanted.partition).unwrap_or(&nothing);
            let max = wanted.max.min(request.max_messages);
            let part = Part::new(&wanted.partition, look, max, request.is_serial);
            let Some(rest) = left.checked_sub(part.limit) else {
                break;
            };
            left = rest;
            parts.push(part);
        }

        self.find(&mut session, request, &mut parts, now).await?;
        let mut budget = Budget::new(request.max_bytes);
        parts.retain_mut(|part| {
            part.choose(&mut budget);
            !(budget.is_spent && part.chosen.is_empty())
        });
        let mut large = self.read_large(&mut session, request, &parts).await?;

        let mut text = Text::new();
        self.put_deliveries(&mut text, request, &parts, now);
        self.put_positions(&mut text, request, &parts);
        if text.is_empty() {
            session.roll_back().await;
        } else {
            text.add(COMMIT);
            session.finish(text).await?;
        }

        let result = |part: Part<'_>| {
            let mut result = Prefetched::default();
            result.is_lease_lost = !looks.contains_key(part.partition);
            result.has_more = part.has_more;

            for chosen in part.chosen {
                let read = || large.remove(&(part.partition.clone(), chosen.offset));
                if let Some(message) = chosen.message.or_else(read) {
                    let attempt = chosen.spent.saturating_add(1);
                    result.messages.push(Delivered { message, attempt });
                    result.timeouts.push(chosen.timeouts);
                    result.interrupted.push(chosen.is_interrupted);
                }
            }

            result
        };
        Ok(parts.into_iter().map(result).collect())
    }

    /// Reads the messages that are visible at `now` into the parts.
    async fn find(
        &self,
        session: &mut Session<'_>,
        request: &PrefetchRequest,
        parts: &mut [Part<'_>],
        now: u64,
    ) -> Result<(), Fault> {
        let topic = Word::from(&request.topic);
        let group = Word::from(&request.group);
        let most: usize = parts.iter().map(|part| part.limit).sum();
        // Payloads up to `inline` bytes come with these queries. `read_large` reads the others.
        let Some(inline) = request.max_bytes.checked_div(most) else {
            return Ok(());
        };

        let mut text = Text::new();
        let has_due = |part: &Part<'_>| part.limit > 0 && part.look.has_due();
        let partitions = keys(parts.iter().filter(|p| has_due(p)).map(|p| p.partition));
        if !partitions.is_empty() {
            text.add(sql!(
                "log/across/line_up",
                self.prefix(),
                topic = topic,
                group = group,
                partitions = partitions,
                at = now
            ));
        }

        let unread = |ranges: String, limit: usize| {
            sql!(
                "log/across/unread",
                self.prefix(),
                topic = topic,
                ranges = ranges,
                at = now,
                inline = inline,
                limit = limit
            )
        };

        let mut due = Vec::new();
        let mut read = Vec::new();
        let mut whole = Vec::new();
        for part in &*parts {
            due.push(has_due(part).then(|| {
                text.add(sql!(
                    "log/across/due",
                    self.prefix(),
                    topic = topic,
                    group = group,
                    partition = key(part.partition),
                    at = now,
                    inline = inline,
                    limit = part.limit,
                    new_at = if part.is_blocked { 0 } else { now }
                ))
            }));

            let Some((first, last)) = part.range() else {
                continue;
            };
            // Partitions that need no LIMIT of their own share a statement.
            if last - first < part.limit as u64 {
                whole.push((part.partition, first, last));
            } else {
                let range = sql::ranges([(part.partition, first, last)]);
                read.push(text.add(unread(range, part.limit)));
            }
        }
        if !whole.is_empty() {
            read.push(text.add(unread(sql::ranges(whole), most)));
        }

        let answers = session.open(text).await?;
        let mut unread = HashMap::<&[u8], Vec<_>>::new();
        for found in read.into_iter().flat_map(|place| &answers[place].rows) {
            let candidates = unread.entry(row::get(found, "partition_key")?).or_default();
            candidates.push(Candidate::unread(found)?);
        }

        for (part, place) in parts.iter_mut().zip(due) {
            let rows = place.into_iter().flat_map(|place| &answers[place].rows);
            part.due = rows.map(Candidate::open).collect::<Result<_, _>>()?;
            part.unread = unread
                .remove(part.partition.as_str().as_bytes())
                .unwrap_or_default();
        }

        Ok(())
    }

    /// Reads the chosen messages that were too large to come with the others.
    async fn read_large(
        &self,
        session: &mut Session<'_>,
        request: &PrefetchRequest,
        parts: &[Part<'_>],
    ) -> Result<HashMap<(PartitionKey, u64), Message>, Fault> {
        let places = chosen(parts, |_, candidate| candidate.message.is_none());
        if places.is_empty() {
            return Ok(HashMap::new());
        }

        let (messages, _) = self
            .read(session.connection()?, &request.topic, &places)
            .await?;
        let entry = |message: Message| ((message.partition.clone(), message.offset), message);
        Ok(messages.into_iter().map(entry).collect())
    }

    /// Adds the statements that change the delivery state.
    fn put_deliveries(
        &self,
        text: &mut Text,
        request: &PrefetchRequest,
        parts: &[Part<'_>],
        now: u64,
    ) {
        let topic = Word::from(&request.topic);
        let group = Word::from(&request.group);
        let Receipt(receipt) = request.receipt;
        let visibility = clock::delay(request.visibility);

        let moved = parts.iter().filter(|part| part.cursor > part.look.cursor);
        let passed = sql::ranges(moved.map(|p| (p.partition, p.look.cursor + 1, p.cursor)));
        if !passed.is_empty() {
            text.add(sql!(
                "log/across/open",
                self.prefix(),
                topic = topic,
                group = group,
                ranges = passed,
                at = now,
                receipt = receipt,
                visibility = visibility
            ));
        }

        let again = chosen(parts, |part, candidate| {
            candidate.offset <= part.look.cursor
        });
        if !again.is_empty() {
            text.add(sql!(
                "log/across/take",
                self.prefix(),
                topic = topic,
                group = group,
                ranges = again,
                receipt = receipt,
                visibility = visibility
            ));
        }

        let gone = parts
            .iter()
            .flat_map(|p| p.gone.iter().map(|n| (p.partition, *n)));
        let gone = sql::places(gone);
        if !gone.is_empty() {
            text.add(sql!(
                "log/across/forget_removed",
                self.prefix(),
                topic = topic,
                groups = group,
                ranges = gone
            ));
        }
    }

    /// Adds the statements that change the group's rows. A partition without a message to return
    /// gets no settlement, so its watermark is moved here, and it stops waiting for a reader until
    /// it is due.
    fn put_positions(&self, text: &mut Text, request: &PrefetchRequest, parts: &[Part<'_>]) {
        let topic = &request.topic;
        let group = Word::from(&request.group);
        let mut cursors = Vec::new();
        let mut empty = Vec::new();
        let mut later = Vec::new();

        for part in parts.iter().filter(|part| part.look.is_locked) {
            let due_at = part.look.due_at(request.is_serial);
            let is_recorded = part.limit == 0 && due_at == part.look.since;
            if part.cursor <= part.look.watermark || is_recorded {
                continue;
            }

            cursors.push((part.partition, part.cursor));
            if part.chosen.is_empty() {
                empty.push(part.partition);
                later.extend(
                    due_at
                        .filter(|_| part.limit == 0)
                        .map(|at| (part.partition, at)),
                );
            }
        }

        self.put_updates(text, topic, &group, cursors, |to| {
            format!("last_offset = {to}")
        });
        if !empty.is_empty() {
            text.add(sql!(
                "log/across/move_watermarks",
                self.prefix(),
                topic = Word::from(topic),
                group = group,
                partitions = keys(empty)
            ));
        }
        self.put_updates(text, topic, &group, later, |at| format!("since = {at}"));
    }
}

/// Returns a condition for some of the chosen messages.
fn chosen(parts: &[Part<'_>], which: impl Fn(&Part<'_>, &Candidate) -> bool) -> String {
    let all = parts
        .iter()
        .flat_map(|part| part.chosen.iter().map(move |one| (part, one)));
    let some = all.filter(|(part, one)| which(part, one));
    sql::places(some.map(|(part, one)| (part.partition, one.offset)))
}
