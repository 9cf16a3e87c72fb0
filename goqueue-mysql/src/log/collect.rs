//! Removes messages that every group has acked or that retention has expired.
//!
//! A collection locks the topic's gate, which also blocks registering and resetting groups in the
//! meantime; if the gate is locked, there is nothing to do. Partitions that open transactions
//! publish to are left for the next collection.
//!
//! Each call handles one page of the partitions with messages. If the topic keeps acked messages, a
//! collection stores up to where all groups have acked, and when. The partition is then not read
//! again until those messages may be removed.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Write,
};

use goqueue_log::{
    GroupName, PartitionKey, TopicName,
    store::{CollectRequest, Collected, Expired},
};

use super::{
    Inner,
    pages::{OWN, Scan, Stored, by_row, locked, row_id},
    sql::{self, Word, key, keys},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::Session,
    sql::{BEGIN, COMMIT, Message as Text, joined, sql},
};

/// The most partitions per query for expired messages. With a thousand of them, the server takes
/// seconds to plan it.
const EXPIRED_AT_ONCE: usize = 100;
/// The most messages per statement that removes them.
const REMOVED_AT_ONCE: usize = 1_000;

/// The watermark of each group in a partition, and the offset up to which all of them have read.
type Positions = (Vec<u64>, u64);

/// What a collection does with a partition.
struct Place<'a> {
    stored: &'a Stored,
    /// The watermark of each group, and the lowest of them.
    watermarks: Vec<u64>,
    floor: u64,
    /// The offset up to which messages are removed.
    end: u64,
    /// Whether the first message stays, and acked or expired ones may be behind it.
    needs_sweep: bool,
    /// Whether the `keep_acked` period of the messages up to `floor` begins now.
    is_kept_from_now: bool,
}

impl<'a> Place<'a> {
    fn new(stored: &'a Stored, (watermarks, read): Positions, keep: u64, now: u64) -> Self {
        let floor = watermarks.iter().min().copied().unwrap_or_default();
        let floor = floor.clamp(stored.tail, stored.head);

        let is_kept = stored.kept > stored.tail && stored.kept_since + keep > now;
        let end = match keep {
            0 => floor,
            _ if is_kept => stored.tail,
            _ => stored.kept.clamp(stored.tail, floor),
        };
        let is_kept_from_now = !is_kept && floor > end;

        Self {
            stored,
            watermarks,
            floor,
            end,
            needs_sweep: keep == 0 && read > floor + 1,
            is_kept_from_now,
        }
    }

    fn key(&self) -> &'a PartitionKey {
        &self.stored.partition
    }
}

impl Inner {
    pub(super) async fn collect(&self, request: &CollectRequest) -> Result<Collected, Fault> {
        let collect = || async {
            let mut session = self.session().await?;
            if !self.enter(&mut session, &request.topic).await? {
                return Ok((Collected::default(), 0));
            }

            let collected = self.collect_inside(&mut session, request).await;
            session.end(collected).await
        };

        let (mut collected, to_sweep) = self.shared.transact(collect).await?;
        if to_sweep > 0 {
            self.sweep(request, to_sweep, &mut collected).await?;
        }
        Ok(collected)
    }

    /// Opens a transaction that locks the topic's gate. Returns `false`, without an open
    /// transaction, if the gate is already locked.
    pub(super) async fn enter(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
    ) -> Result<bool, Fault> {
        let topic = Word::from(topic);
        // If the gate's row does not exist, the first round creates it, and the second round locks
        // it.
        for _ in 0..2 {
            let mut text = Text::new();
            text.add(BEGIN);
            let place = text.add(sql!("log/across/try_gate", self.prefix(), topic = topic));
            let answers = session.open(text).await?;
            if !answers[place].rows.is_empty() {
                return Ok(true);
            }

            session.roll_back().await;
            if !answers[place + 1].rows.is_empty() {
                return Ok(false);
            }

            let mut text = Text::new();
            text.add(sql!("log/across/make_gate", self.prefix(), topic = topic));
            session.finish(text).await?;
        }

        Ok(false)
    }

    /// Removes messages from the fronts of partitions. Also returns how many a sweep should remove
    /// at most.
    async fn collect_inside(
        &self,
        session: &mut Session<'_>,
        request: &CollectRequest,
    ) -> Result<(Collected, usize), Fault> {
        let topic = &request.topic;
        let scan = Scan::Collect(request.topic.clone());
        let (groups, keep, now) = self.topic_state(session, topic).await?;

        let retention = request
            .retention
            .map(|time| clock::millis(time).unsigned_abs());
        let until = now
            .saturating_sub(keep.min(retention.unwrap_or(keep)))
            .max(1);

        let mut text = Text::new();
        self.put_page(&mut text, topic, self.scans.position(&scan), until);
        let page = Stored::page(&session.open(text).await?[0])?;

        let positions = self.positions(session, topic, &groups, &page).await?;
        let places = page.iter().zip(positions);
        let mut places: Vec<_> = places
            .map(|(stored, marks)| Place::new(stored, marks, keep, now))
            .collect();
        if let Some(retention) = retention.filter(|_| !places.is_empty()) {
            self.plan_expired(session, request, retention, &mut places)
                .await?;
        }

        let needs_sweep = places.iter().any(|place| place.needs_sweep);
        places.retain(|place| place.end > place.stored.tail || place.is_kept_from_now);
        self.lock_tails(session, topic, &mut places).await?;

        // Cut the plan down to `request.max` messages in all.
        let mut left = request.max as u64;
        for place in &mut places {
            let count = (place.end - place.stored.tail).min(left);
            place.is_kept_from_now &= place.end == place.stored.tail + count;
            place.end = place.stored.tail + count;
            left -= count;
        }

        let expired = self.given_up(session, topic, &groups, &places).await?;
        let removed = self.remove(session, topic, &groups, &places).await?;

        let given_up: u64 = expired.iter().map(|expired| expired.messages).sum();
        let collected = Collected {
            acked: removed.saturating_sub(given_up),
            expired,
            has_more: left == 0 || self.scans.advance(scan, &page),
        };
        Ok((collected, if needs_sweep { left as usize } else { 0 }))
    }

    /// Returns the positions of all groups for each partition.
    async fn positions(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        groups: &[GroupName],
        page: &[Stored],
    ) -> Result<Vec<Positions>, Fault> {
        if page.is_empty() {
            return Ok(Vec::new());
        }

        let query = sql!(
            "log/across/stands",
            self.prefix(),
            topic = Word::from(topic),
            groups = sql::names(groups),
            partitions = keys(page.iter().map(|stored| &stored.partition))
        );
        let answers = session.open(Text::of(&query)).await?;

        let acked = by_row(&answers[0], "done_offset")?;
        let read = by_row(&answers[0], "last_offset")?;
        let of = |stored: &Stored| {
            let ids = groups.iter().map(|g| row_id(g.as_str(), &stored.partition));
            // A group without its own row has not read anything yet.
            let offset =
                |column: &HashMap<_, u64>, id| column.get(&id).copied().unwrap_or_default();
            let read = ids.clone().map(|id| offset(&read, id)).min();
            let watermarks = ids.map(|id| offset(&acked, id)).collect();
            (watermarks, read.unwrap_or_default())
        };

        Ok(page.iter().map(of).collect())
    }

    /// Raises the `end` of each place, so that expired messages are removed too.
    async fn plan_expired(
        &self,
        session: &mut Session<'_>,
        request: &CollectRequest,
        retention: u64,
        places: &mut [Place<'_>],
    ) -> Result<(), Fault> {
        let topic = Word::from(&request.topic);
        let query = sql!(
            "log/across/oldest",
            self.prefix(),
            topic = topic,
            partitions = keys(places.iter().map(Place::key)),
            retention = retention
        );
        let answers = session.open(Text::of(&query)).await?;

        let old: HashSet<_> = answers[0]
            .rows
            .iter()
            .map(sql::partition)
            .collect::<Result<_, _>>()?;
        let mut old: Vec<_> = places
            .iter_mut()
            .filter(|p| old.contains(p.key()))
            .collect();

        let mut left = request.max as u64;
        for old in old.chunks_mut(EXPIRED_AT_ONCE) {
            let places = joined(old.iter().enumerate(), " UNION ALL ", |text, (n, place)| {
                let key = key(place.key());
                let tail = place.end;
                let end = place.stored.head.min(tail.saturating_add(left));
                write!(
                    text,
                    "SELECT {n} AS n, {key} AS partition_key, {tail} AS tail, {end} AS end_offset"
                )
            });

            let query = sql!(
                "log/across/expired",
                self.prefix(),
                topic = topic,
                retention = retention,
                places = places
            );

            for found in &session.open(Text::of(&query)).await?[0].rows {
                if let Some(place) = old.get_mut(row::get::<u32>(found, "n")? as usize) {
                    place.end = row::get(found, "cut")?;
                    // The first message is old. If it stays nevertheless, it was delayed.
                    place.needs_sweep |=
                        place.end == place.stored.tail && place.stored.head > place.end + 1;
                    left = left.saturating_sub(place.end - place.stored.tail);
                }
            }

            if left == 0 {
                break;
            }
        }

        Ok(())
    }

    /// Locks the partitions' own rows. Removes the partitions that open transactions publish to
    /// from `places`.
    async fn lock_tails(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        places: &mut Vec<Place<'_>>,
    ) -> Result<(), Fault> {
        if places.is_empty() {
            return Ok(());
        }

        let mut text = Text::new();
        self.put_try_lock(&mut text, topic, OWN, &keys(places.iter().map(Place::key)));
        let answers = session.open(text).await?;

        let mine = locked(&answers[0])?;
        places.retain(|place| mine.contains(&row_id("", place.key())));
        Ok(())
    }

    /// Returns the messages to remove that some group has not acked.
    async fn given_up(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        groups: &[GroupName],
        places: &[Place<'_>],
    ) -> Result<Vec<Expired>, Fault> {
        let unacked = places.iter().filter(|place| place.end > place.floor);
        let unacked: HashMap<_, _> = unacked.map(|place| (place.key(), place)).collect();
        if unacked.is_empty() {
            return Ok(Vec::new());
        }

        let ranges = sql::ranges(unacked.values().map(|p| (p.key(), p.floor + 1, p.end)));
        let query = sql!(
            "log/across/given_up",
            self.prefix(),
            topic = Word::from(topic),
            ranges = ranges
        );
        let answers = session.open(Text::of(&query)).await?;

        let expired = |found| {
            let partition = sql::partition(found)?;
            let last: u64 = row::get(found, "last_offset")?;
            let marks = groups.iter().zip(&unacked[&partition].watermarks);
            let behind = marks.filter(|(_, watermark)| **watermark < last);
            Ok(Expired {
                messages: row::get(found, "messages")?,
                groups: behind.map(|(group, _)| group.clone()).collect(),
                partition,
            })
        };
        answers[0].rows.iter().map(expired).collect()
    }

    /// Removes the planned messages, ends the transaction, and returns their number.
    async fn remove(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        groups: &[GroupName],
        places: &[Place<'_>],
    ) -> Result<u64, Fault> {
        let ends_above = |start: fn(&Place<'_>) -> u64| -> Ends<'_> {
            let some = places.iter().filter(|place| place.end > start(place));
            some.map(|place| (place.key(), place.end)).collect()
        };

        let mut text = Text::new();
        let ends = ends_above(|place| place.stored.tail);
        self.put_skips(&mut text, topic, groups, &ends_above(|place| place.floor));
        let gone = places.iter().flat_map(|place| {
            (place.stored.tail + 1..=place.end).map(|offset| (place.key(), offset))
        });
        let removed = self.put_each_removal(&mut text, topic, gone);
        self.put_tails(&mut text, topic, ends);

        let kept = places.iter().filter(|place| place.is_kept_from_now);
        self.put_updates(
            &mut text,
            topic,
            OWN,
            kept.map(|p| (p.key(), p.floor)),
            |floor| format!("kept_offset = {floor}, since = {}", clock::NOW),
        );

        text.add(COMMIT);
        let answers = session.finish(text).await?;
        Ok(removed.iter().map(|place| answers[*place].matched).sum())
    }

    /// Adds statements that remove these messages, and returns the indexes of their answers.
    pub(super) fn put_each_removal<'a>(
        &self,
        text: &mut Text,
        topic: &TopicName,
        messages: impl Iterator<Item = (&'a PartitionKey, u64)>,
    ) -> Vec<usize> {
        let remove = |some: &[(&PartitionKey, u64)]| {
            let rows = some.iter().enumerate();
            let gone = joined(rows, " UNION ALL ", |text, (n, (partition, offset))| {
                let partition = key(partition);
                match n {
                    0 => write!(
                        text,
                        "SELECT {partition} AS partition_key, {offset} AS position"
                    ),
                    _ => write!(text, "SELECT {partition},{offset}"),
                }
            });

            text.add(sql!(
                "log/across/remove_each",
                self.prefix(),
                topic = Word::from(topic),
                gone = gone
            ))
        };

        let messages = Vec::from_iter(messages);
        messages.chunks(REMOVED_AT_ONCE).map(remove).collect()
    }

    /// Adds statements that move groups past messages that are removed before they were acked.
    pub(super) fn put_skips(
        &self,
        text: &mut Text,
        topic: &TopicName,
        groups: &[GroupName],
        ends: &Ends<'_>,
    ) {
        if ends.is_empty() || groups.is_empty() {
            return;
        }

        let groups = sql::names(groups);
        self.put_updates(text, topic, &groups, ends.clone(), |end| {
            format!(
                "last_offset = GREATEST(last_offset, {end}), \
                 done_offset = GREATEST(done_offset, {end}), since = LEAST(since, {})",
                clock::NOW
            )
        });

        text.add(sql!(
            "log/across/forget_removed",
            self.prefix(),
            topic = Word::from(topic),
            groups = groups,
            ranges = up_to(ends)
        ));
    }

    pub(super) fn put_tails(&self, text: &mut Text, topic: &TopicName, ends: Ends<'_>) {
        self.put_updates(text, topic, OWN, ends, |end| {
            format!("done_offset = GREATEST(done_offset, {end})")
        });
    }
}

/// The offset up to which to remove messages, by partition.
pub(super) type Ends<'a> = BTreeMap<&'a PartitionKey, u64>;

/// Returns a condition for the messages to remove.
pub(super) fn up_to(ends: &Ends<'_>) -> String {
    sql::ranges(ends.iter().map(|(partition, end)| (*partition, 0, *end)))
}
