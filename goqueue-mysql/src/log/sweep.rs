//! The part of a collection that removes messages behind one that stays, such as a delayed message.
//!
//! This leaves gaps in the offsets, as deleting a message does. A group that has such a message open drops it
//! with its next fetch.

use std::collections::BTreeSet;

use goqueue_log::{
    GroupName, PartitionKey, TopicName,
    store::{Collected, Expired},
};

use super::{
    Inner,
    collect::Place,
    sql::{self, Word, key},
};
use crate::{
    error::Fault,
    row,
    session::Session,
    sql::{Message as Text, sql},
};

/// How many messages of one partition a call examines for their age.
const EXAMINED: usize = 100;

/// Which messages to remove.
pub(super) struct Sweep<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) groups: &'a [GroupName],
    /// False if the topic keeps acked messages, since the time of an ack behind the watermark is unknown.
    pub(super) removes_acked: bool,
    /// In milliseconds.
    pub(super) retention: Option<u64>,
}

impl Sweep<'_> {
    /// Returns whether a partition may have such messages.
    pub(super) fn covers(&self, place: &Place<'_>) -> bool {
        self.read_by_all(place).is_some() || Self::has_expired(place)
    }

    /// Returns the offset up to which all groups have read, if acked messages may come before it.
    fn read_by_all(&self, place: &Place<'_>) -> Option<u64> {
        let read = place.cursors.iter().min().copied();
        read.filter(|read| self.removes_acked && *read > place.end + 1)
    }

    fn has_expired(place: &Place<'_>) -> bool {
        place.is_behind_delayed && place.stored.head > place.end + 1
    }
}

impl Inner {
    /// Removes about `room` messages after the ends of these partitions, whose own rows are locked.
    pub(super) async fn sweep(
        &self,
        session: &mut Session<'_>,
        sweep: &Sweep<'_>,
        places: &[Place<'_>],
        room: u64,
    ) -> Result<Collected, Fault> {
        let mut collected = Collected::default();
        let read = |place: &Place<'_>| Some((place.end + 1, sweep.read_by_all(place)?));
        let read = places
            .iter()
            .filter_map(|p| read(p).map(|(first, last)| (p.key(), first, last)));
        let read = sql::ranges(read);
        if room > 0 && !read.is_empty() {
            let query = sql!(
                "log/across/acked_behind",
                self.prefix(),
                topic = Word::from(sweep.topic),
                ranges = read,
                is_open = self.is_open(sweep),
                limit = room
            );
            let mut acked = Vec::new();
            for found in &session.open(Text::of(&query)).await?[0].rows {
                acked.push((sql::partition(found)?, row::get(found, "offset")?));
            }
            collected.acked = acked.len() as u64;
            collected.has_more = collected.acked == room;
            self.remove_swept(session, sweep.topic, &acked).await?;
        }
        if let Some(retention) = sweep.retention.filter(|_| collected.acked < room) {
            let places = Vec::from_iter(places.iter().filter(|place| Sweep::has_expired(place)));
            let room = room - collected.acked;
            self.sweep_expired(session, sweep, retention, &places, room, &mut collected)
                .await?;
        }
        Ok(collected)
    }

    async fn sweep_expired(
        &self,
        session: &mut Session<'_>,
        sweep: &Sweep<'_>,
        retention: u64,
        places: &[&Place<'_>],
        room: u64,
        collected: &mut Collected,
    ) -> Result<(), Fault> {
        if places.is_empty() {
            return Ok(());
        }
        let is_open = self.is_open(sweep);
        let mut text = Text::new();
        for place in places {
            text.add(sql!(
                "log/across/expired_behind",
                self.prefix(),
                topic = Word::from(sweep.topic),
                partition = key(place.key()),
                offset = place.end,
                retention = retention,
                is_open = is_open,
                limit = EXAMINED
            ));
        }
        let mut gone = Vec::new();
        for (place, answer) in places.iter().zip(&session.open(text).await?) {
            let mut unread = 0;
            let mut unread_by = BTreeSet::new();
            for (n, found) in answer.rows.iter().enumerate() {
                if row::get::<u64>(found, "is_expired")? == 0 {
                    break;
                }
                collected.has_more |= n + 1 == EXAMINED || gone.len() as u64 == room;
                if gone.len() as u64 == room {
                    break;
                }
                let offset: u64 = row::get(found, "offset")?;
                let acked_to = match row::get::<u64>(found, "is_open")? {
                    0 => &place.cursors,
                    _ => &place.watermarks,
                };
                let behind = sweep
                    .groups
                    .iter()
                    .zip(acked_to)
                    .filter(|(_, to)| **to < offset);
                let behind = Vec::from_iter(behind.map(|(group, _)| group));
                match behind.is_empty() && !sweep.groups.is_empty() {
                    true => collected.acked += 1,
                    false => unread += 1,
                }
                unread_by.extend(behind);
                gone.push((place.key().clone(), offset));
            }
            if unread > 0 {
                collected.expired.push(Expired {
                    partition: place.key().clone(),
                    messages: unread,
                    groups: unread_by.into_iter().cloned().collect(),
                });
            }
        }
        self.remove_swept(session, sweep.topic, &gone).await
    }

    /// Returns an expression for whether a message is open in some group.
    fn is_open(&self, sweep: &Sweep<'_>) -> String {
        let topic = Word::from(sweep.topic);
        let groups = sweep.groups.iter().map(Word::from);
        let each = groups.map(|group| {
            sql!(
                "log/across/is_open",
                self.prefix(),
                topic = topic,
                group = group
            )
        });
        each.fold("0".to_owned(), |all, one| format!("{all} OR {one}"))
    }

    async fn remove_swept(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        messages: &[(PartitionKey, u64)],
    ) -> Result<(), Fault> {
        if messages.is_empty() {
            return Ok(());
        }
        let runs = messages.chunk_by(|a, b| a.0 == b.0 && a.1 + 1 == b.1);
        let runs = runs.map(|run| (&run[0].0, run[0].1, run[run.len() - 1].1));
        let remove = sql!(
            "log/across/remove",
            self.prefix(),
            topic = Word::from(topic),
            ranges = sql::ranges(runs),
            limit = ""
        );
        session.open(Text::of(&remove)).await.map(drop)
    }
}
