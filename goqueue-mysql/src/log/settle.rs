//! Settles deliveries.
//!
//! The row of an open message contains the receipt of its last delivery; settling with another
//! receipt has no effect. Acked messages lose their row, so the first remaining row gives the
//! watermark.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fmt::{Display, Write},
    time::Duration,
};

use goqueue_log::{
    GroupName, Message, Outgoing, PartitionKey, TopicName, marks,
    store::{Dead, PublishRequest, Receipt, Settled, Settlement, Verdict},
};
use sqlx::MySqlConnection;

use super::{
    Inner,
    portions::portion,
    publish::Transaction,
    sql::{self, Word, key, keys},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::{Answer, send},
    settle::shortened,
    sql::{BEGIN, COMMIT, Hex, Message as Text, joined, sql},
};

type Place<'a> = (&'a PartitionKey, u64);

impl Inner {
    pub(super) async fn settle(
        &self,
        topic: &TopicName,
        group: &GroupName,
        settlements: &[Settlement],
    ) -> Result<Vec<Settled>, Fault> {
        if settlements.is_empty() {
            return Ok(Vec::new());
        }

        let ends = Ends {
            topic,
            group,
            settlements,
        };
        let is_plain = |end: &Settlement| matches!(end.verdict, Verdict::Ack | Verdict::Release);
        let found = if settlements.iter().all(is_plain) {
            self.ack(&ends).await?
        } else {
            self.shared.transact(|| self.settle_once(&ends)).await?
        };

        Ok(ends.outcomes(&found))
    }

    /// Settles a call that has only acks and releases, in one round trip.
    async fn ack(&self, ends: &Ends<'_>) -> Result<Open, Fault> {
        let mut text = Text::new();
        let found = self.put_search(&mut text, ends);
        self.put_acks(&mut text, ends);
        self.put_watermarks(&mut text, ends);
        Open::read(&self.ask(text).await?[found])
    }

    /// Locks the group's rows and finds the valid deliveries.
    fn put_search(&self, text: &mut Text, ends: &Ends<'_>) -> usize {
        let topic = Word::from(ends.topic);
        let group = Word::from(ends.group);
        let partitions = keys(ends.partitions());
        let deliveries = ends.deliveries(|_| true);

        text.add(BEGIN);
        text.add(sql!(
            "log/across/lock_places",
            self.prefix(),
            topic = topic,
            group = group,
            partitions = partitions
        ));

        // Locks all deliveries in the order of their key, as `confirm` does. The statements that
        // change them go by verdict, and would deadlock with it.
        text.add(sql!(
            "log/deliveries/under_receipt",
            self.prefix(),
            topic = topic,
            group = group,
            deliveries = deliveries
        ))
    }

    fn put_watermarks(&self, text: &mut Text, ends: &Ends<'_>) {
        let settlements = ends.settlements.iter();
        let served = settlements.filter(|end| end.verdict != Verdict::Release);
        let served = BTreeSet::from_iter(served.map(|end| &end.partition));

        // A partition whose messages are only released keeps its place in the line for a reader.
        let released = &ends.partitions() - &served;
        let released = released.into_iter().map(|partition| (partition, 0));
        self.put_updates(text, ends.topic, Word::from(ends.group), released, |_| {
            format!("since = LEAST(since, {})", clock::NOW)
        });

        if !served.is_empty() {
            text.add(sql!(
                "log/across/move_watermarks",
                self.prefix(),
                topic = Word::from(ends.topic),
                group = Word::from(ends.group),
                partitions = keys(served)
            ));
        }
        text.add(COMMIT);
    }

    async fn settle_once(&self, ends: &Ends<'_>) -> Result<Open, Fault> {
        let mut session = self.session().await?;
        let mut text = Text::new();
        let place = self.put_search(&mut text, ends);
        let answers = session.open(text).await?;
        let open = Open::read(&answers[place])?;

        let connection = session.connection()?;
        let work = async {
            self.dead_letter(connection, ends, &open).await?;
            let mut text = Text::new();
            self.put_acks(&mut text, ends);

            let back: Vec<_> = ends
                .first_of_each()
                .filter_map(|end| Some((end, Back::of(&end.verdict, open.attempt(end)?)?)))
                .collect();
            let mut left = &back[..];
            // Error texts may be long, and the server limits the packet size.
            while !left.is_empty() {
                let sizes = left.iter().map(|(_, back)| back.error.map_or(0, str::len));
                let (some, rest) = left.split_at(portion(sizes, left.len(), true));
                self.put_back(&mut text, ends, some);
                send(connection, std::mem::take(&mut text)).await?;
                left = rest;
            }

            self.put_watermarks(&mut text, ends);
            send(connection, text).await?;
            Ok(())
        };

        let done = work.await;
        session.end(done).await.map(|()| open)
    }

    /// Adds statements that remove the rows of acked messages, and change those of released ones.
    fn put_acks(&self, text: &mut Text, ends: &Ends<'_>) {
        let topic = Word::from(ends.topic);
        let group = Word::from(ends.group);
        let deliveries =
            ends.deliveries(|end| matches!(end.verdict, Verdict::Ack | Verdict::Dead(_)));
        if !deliveries.is_empty() {
            text.add(sql!(
                "log/across/ack",
                self.prefix(),
                topic = topic,
                group = group,
                deliveries = deliveries
            ));
        }

        let deliveries = ends.deliveries(|end| end.verdict == Verdict::Release);
        if !deliveries.is_empty() {
            text.add(sql!(
                "log/deliveries/release",
                self.prefix(),
                topic = topic,
                group = group,
                deliveries = deliveries
            ));
        }
    }

    /// Adds statements that change the rows of messages to redeliver.
    fn put_back(&self, text: &mut Text, ends: &Ends<'_>, back: &[(&Settlement, Back<'_>)]) {
        let topic = Word::from(ends.topic);
        let group = Word::from(ends.group);
        let verdicts = joined(back, " UNION ALL ", |text, (end, back)| {
            // Only the first `SELECT` of a `UNION` has to name the columns.
            let names = if text.is_empty() {
                [
                    "partition_key",
                    "position",
                    "kind",
                    "attempt",
                    "delay",
                    "error",
                ]
                .map(|name| format!(" AS {name}"))
            } else {
                Default::default()
            };
            let error: &dyn Display = match &back.error {
                Some(error) => &Hex(error.as_bytes()),
                None => &"NULL",
            };

            write!(
                text,
                "SELECT {}{}, {}{}, {}{}, {}{}, {}{}, {error}{}",
                key(&end.partition),
                names[0],
                end.offset,
                names[1],
                back.kind,
                names[2],
                back.attempt,
                names[3],
                back.delay,
                names[4],
                names[5],
            )
        });

        text.add(sql!(
            "log/across/give_back",
            self.prefix(),
            topic = topic,
            group = group,
            verdicts = verdicts
        ));
    }

    /// Copies messages to their dead-letter topics.
    async fn dead_letter(
        &self,
        connection: &mut MySqlConnection,
        ends: &Ends<'_>,
        open: &Open,
    ) -> Result<(), Fault> {
        let mut dead: BTreeMap<Place<'_>, &Dead> = BTreeMap::new();
        for end in ends.first_of_each() {
            if let (Verdict::Dead(verdict), Some(_)) = (&end.verdict, open.attempt(end)) {
                dead.insert((&end.partition, end.offset), verdict);
            }
        }
        if dead.is_empty() {
            return Ok(());
        }

        let places = sql::places(dead.keys().copied());
        let (messages, now) = self.read(connection, ends.topic, &places).await?;

        let mut letters: BTreeMap<&TopicName, Vec<Outgoing>> = BTreeMap::new();
        for message in messages {
            let Some(Dead {
                topic,
                attempts,
                error,
            }) = dead.get(&(&message.partition, message.offset)).copied()
            else {
                continue;
            };

            let error = shortened(error);
            let (id, metadata) =
                marks::dead_letter(&message, ends.topic, ends.group, *attempts, error, now);
            letters.entry(topic).or_default().push(Outgoing {
                id,
                partition: message.partition,
                payload: message.payload,
                metadata,
            });
        }

        for (topic, messages) in letters {
            let request = PublishRequest {
                topic: topic.clone(),
                messages,
                delay: Duration::ZERO,
            };
            self.append(connection, &request, Transaction::Open).await?;
        }

        Ok(())
    }

    /// Reads messages and the current time.
    pub(super) async fn read(
        &self,
        connection: &mut MySqlConnection,
        topic: &TopicName,
        places: &str,
    ) -> Result<(Vec<Message>, u64), Fault> {
        let mut text = Text::new();
        text.add(sql!(
            "log/across/read",
            self.prefix(),
            topic = Word::from(topic),
            places = places
        ));
        let answers = send(connection, text).await?;

        let rows = &answers[0].rows;
        let messages = rows.iter().map(sql::message).collect::<Result<_, _>>()?;
        let now = rows.first().map_or(Ok(0), |row| row::get(row, "now_ms"))?;
        Ok((messages, now))
    }
}

/// The settlements of one group.
struct Ends<'a> {
    topic: &'a TopicName,
    group: &'a GroupName,
    settlements: &'a [Settlement],
}

impl<'a> Ends<'a> {
    fn partitions(&self) -> BTreeSet<&'a PartitionKey> {
        self.settlements.iter().map(|end| &end.partition).collect()
    }

    /// Only the first settlement of a delivery takes effect.
    fn first_of_each(&self) -> impl Iterator<Item = &'a Settlement> {
        let mut seen = HashSet::new();
        self.settlements
            .iter()
            .filter(move |end| seen.insert((&end.partition, end.offset, end.receipt)))
    }

    fn deliveries(&self, which: impl Fn(&Settlement) -> bool) -> String {
        let ends = self.first_of_each().filter(|end| which(end));
        sql::deliveries(ends.map(|end| (&end.partition, end.offset, end.receipt)))
    }

    fn outcomes(&self, open: &Open) -> Vec<Settled> {
        let mut seen = HashSet::new();
        self.settlements
            .iter()
            .map(|end| {
                let is_first = seen.insert((&end.partition, end.offset, end.receipt));
                if is_first && open.attempt(end).is_some() {
                    Settled::Done
                } else {
                    Settled::Lost
                }
            })
            .collect()
    }
}

/// The valid deliveries with their attempts.
struct Open(HashMap<(PartitionKey, u64), (Receipt, u32)>);

impl Open {
    fn read(answer: &Answer) -> Result<Self, Fault> {
        let mut open = HashMap::with_capacity(answer.rows.len());
        for row in &answer.rows {
            let place = (sql::partition(row)?, row::get(row, "offset")?);
            let receipt = Receipt(row::get(row, "receipt")?);
            open.insert(place, (receipt, row::get(row, "attempt")?));
        }
        Ok(Self(open))
    }

    /// Returns the attempt of a delivery, or `None` if it is not valid any more.
    fn attempt(&self, end: &Settlement) -> Option<u32> {
        let (receipt, attempt) = self.0.get(&(end.partition.clone(), end.offset))?;
        (*receipt == end.receipt).then_some(*attempt)
    }
}

/// The new state of a message to redeliver.
struct Back<'a> {
    /// The column `kind`: 1 for a retry, 2 for a postponed message.
    kind: u8,
    attempt: u32,
    /// In milliseconds; 0 means at once.
    delay: i64,
    error: Option<&'a str>,
}

impl<'a> Back<'a> {
    fn of(verdict: &'a Verdict, attempt: u32) -> Option<Self> {
        let refunded = attempt.saturating_sub(1);
        Some(match verdict {
            Verdict::Ack | Verdict::Release | Verdict::Dead(_) => return None,
            Verdict::Retry { delay, error } => Self {
                kind: 1,
                attempt,
                delay: clock::delay(*delay),
                error: error.as_deref().map(shortened),
            },
            Verdict::Postpone { delay } => Self {
                kind: 2,
                attempt: refunded,
                delay: clock::delay(*delay),
                error: None,
            },
        })
    }
}
