//! The part of a collection that removes messages behind a message that has to stay, such as a
//! delayed message.
//!
//! Any number of messages may stay. So a call examines only one window of the topic's messages, and
//! the next call continues after it. A sweep leaves gaps in the offsets, as deleting a message
//! does.

use std::collections::BTreeSet;

use goqueue_log::{
    GroupName, PartitionKey, TopicName,
    store::{CollectRequest, Collected, Expired},
};
use sqlx::mysql::MySqlRow;

use super::{
    Inner,
    pages::{OWN, Scan, locked, row_id},
    sql::{self, Word, key, keys},
};
use crate::{
    clock,
    error::Fault,
    row,
    session::Session,
    sql::{COMMIT, Message as Text, sql},
};

/// How many messages a call examines.
const WINDOW: usize = 1_000;
/// The next window follows at once if a call has removed at least this many messages.
const WORTH_GOING_ON: usize = WINDOW / 10;
/// A retention in milliseconds that no message reaches, and an offset that no partition reaches.
const NEVER: u64 = 1 << 62;

/// A message of the window.
struct Examined {
    partition: PartitionKey,
    offset: u64,
    /// Whether the message is older than the retention period. A delayed message expires later than
    /// that.
    is_old: bool,
    is_expired: bool,
    /// The state of the message in each group, from `state.sql`: `u` (unread), `o` (open) or `a`
    /// (acked).
    states: Vec<u8>,
}

impl Examined {
    fn of(found: &MySqlRow) -> Result<Self, Fault> {
        Ok(Self {
            partition: sql::partition(found)?,
            offset: row::get(found, "offset")?,
            is_old: row::get::<u64>(found, "is_old")? > 0,
            is_expired: row::get::<u64>(found, "is_expired")? > 0,
            states: row::get::<&[u8]>(found, "states")?.to_vec(),
        })
    }

    fn is_acked(&self) -> bool {
        !self.states.is_empty() && self.states.iter().all(|state| *state == b'a')
    }
}

impl Inner {
    /// Removes up to `room` messages of the next window, and adds them to `collected`.
    pub(super) async fn sweep(
        &self,
        request: &CollectRequest,
        room: usize,
        collected: &mut Collected,
    ) -> Result<(), Fault> {
        let sweep = || async {
            let mut session = self.session().await?;
            if !self.enter(&mut session, &request.topic).await? {
                return Ok(Collected::default());
            }

            let swept = self.sweep_window(&mut session, request, room).await;
            session.end(swept).await
        };
        let swept = self.shared.transact(sweep).await?;

        collected.acked += swept.acked;
        collected.expired.extend(swept.expired);
        collected.has_more |= swept.has_more;
        Ok(())
    }

    async fn sweep_window(
        &self,
        session: &mut Session<'_>,
        request: &CollectRequest,
        room: usize,
    ) -> Result<Collected, Fault> {
        let topic = &request.topic;
        let (groups, keep, _) = self.topic_state(session, topic).await?;
        let window = self.window(session, request, &groups).await?;

        // The time of an ack behind the watermark is unknown, so a topic that keeps acked messages
        // has to keep these.
        let is_done = |message: &&Examined| message.is_expired || (keep == 0 && message.is_acked());
        let mut gone = Vec::from_iter(window.iter().filter(is_done).take(room));

        let is_full = gone.len() == room;
        let last = if is_full {
            gone.last().copied()
        } else {
            window.get(WINDOW - 1)
        };
        let next = last.map(|last| {
            // After a young message that a group has not read, the partition has nothing to remove.
            let has_more = last.is_old || (keep == 0 && !last.states.contains(&b'u'));
            let offset = if has_more { last.offset } else { NEVER };
            (offset, last.partition.clone())
        });

        if !gone.is_empty() {
            let mut text = Text::new();
            let partitions = BTreeSet::from_iter(gone.iter().map(|message| &message.partition));
            self.put_try_lock(&mut text, topic, OWN, &keys(partitions));
            let answers = session.open(text).await?;
            let mine = locked(&answers[0])?;
            gone.retain(|message| mine.contains(&row_id("", &message.partition)));
        }

        let mut swept = self.remove_swept(session, topic, &groups, &gone).await?;
        let continues = self.scans.move_to(Scan::Sweep(topic.clone()), next);
        swept.has_more = continues && gone.len() >= WORTH_GOING_ON.min(room);
        Ok(swept)
    }

    async fn window(
        &self,
        session: &mut Session<'_>,
        request: &CollectRequest,
        groups: &[GroupName],
    ) -> Result<Vec<Examined>, Fault> {
        let topic = Word::from(&request.topic);
        let mut states = String::new();
        for group in groups.iter().map(Word::from) {
            states += ", ";
            states += &sql!(
                "log/across/state",
                self.prefix(),
                topic = topic,
                group = group
            );
        }

        let after = self.scans.position(&Scan::Sweep(request.topic.clone()));
        let (offset, partition) = after.unwrap_or_else(|| (0, PartitionKey::from_stored("")));
        let millis = |time| clock::millis(time).unsigned_abs().min(NEVER);
        let query = sql!(
            "log/across/window",
            self.prefix(),
            topic = topic,
            states = states,
            retention = request.retention.map_or(NEVER, millis),
            partition = key(&partition),
            offset = offset,
            limit = WINDOW
        );

        let answers = session.open(Text::of(&query)).await?;
        answers[0].rows.iter().map(Examined::of).collect()
    }

    /// Removes messages and ends the transaction.
    async fn remove_swept(
        &self,
        session: &mut Session<'_>,
        topic: &TopicName,
        groups: &[GroupName],
        gone: &[&Examined],
    ) -> Result<Collected, Fault> {
        let mut text = Text::new();
        let mut swept = Collected::default();
        let all = gone
            .iter()
            .map(|message| (&message.partition, message.offset));
        self.put_each_removal(&mut text, topic, all);

        let (acked, unacked): (Vec<&Examined>, Vec<_>) = gone.iter().partition(|m| m.is_acked());
        swept.acked = acked.len() as u64;
        for same in unacked.chunk_by(|a, b| a.partition == b.partition) {
            let partition = &same[0].partition;
            let offsets = Vec::from_iter(same.iter().map(|message| message.offset));
            if same.iter().any(|message| message.states.contains(&b'o')) {
                self.put_forgetting(&mut text, topic, groups, partition, &offsets);
            }

            let is_behind = |(n, _): &(usize, _)| same.iter().any(|m| m.states[*n] != b'a');
            let behind = groups.iter().enumerate().filter(is_behind);
            swept.expired.push(Expired {
                partition: partition.clone(),
                messages: same.len() as u64,
                groups: behind.map(|(_, group)| group.clone()).collect(),
            });
        }

        text.add(COMMIT);
        session.finish(text).await?;
        Ok(swept)
    }
}
