//! Keeps the time that a job has spent as a dead letter out of the waiting times.
//!
//! A requeued job has its first attempt again, and its envelope still says when it was first due. So a
//! retry notes for its queue up to when its jobs were due. A worker holds the long waits back until
//! its next report, and then leaves out those of jobs that were due by then. Most other jobs that old
//! have run before the retried ones, so few true waits are lost.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    error::Result,
    job::QueueName,
    store::{Entry, Labels, OnMove, Owner, RecordKind, Store},
};

/// A shorter wait counts at once, in microseconds. So a worker that keeps up makes no call.
const LONG: u64 = 5_000_000;
/// The most waits that are held back for a queue. Further ones go by the note that was last read.
const MAX_HELD: usize = 10_000;
const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);

pub(crate) const RETRIED: RecordKind = RecordKind {
    name: "retried",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

#[derive(Debug, Default, Serialize, Deserialize)]
struct Note {
    /// The latest time at which a retried job was first due, by the clock of its producer.
    due_at: u64,
}

/// Notes that dead letters are about to be requeued, of which the last was first due at this time.
pub(crate) async fn note(store: Store<'_>, queue: &QueueName, due_at: u64) -> Result<()> {
    let raise = |mut entry: Entry<Note>| async move {
        entry.value.due_at = entry.value.due_at.max(due_at);
        Ok((Some(entry.write().expires_in(KEPT_FOR)), ()))
    };
    store.update(RETRIED.key(queue.as_str()), raise).await
}

/// The wait of one run, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) handler: Option<usize>,
    pub(super) due_at: u64,
    pub(super) micros: u64,
}

/// The waits of a worker that may be those of retried jobs.
#[derive(Debug, Default)]
pub(super) struct HeldWaits(BTreeMap<QueueName, OfQueue>);

#[derive(Debug, Default)]
struct OfQueue {
    note: Note,
    waits: Vec<Wait>,
}

impl HeldWaits {
    /// Returns whether a wait counts now. Otherwise it is held back, or left out.
    pub(super) fn admits(&mut self, queue: &QueueName, wait: Wait) -> bool {
        if wait.micros < LONG {
            return true;
        }

        let own = self.0.entry(queue.clone()).or_default();
        if own.waits.len() < MAX_HELD {
            own.waits.push(wait);
            return false;
        }
        wait.due_at > own.note.due_at
    }

    /// Returns the queues whose notes are needed.
    pub(super) fn queues(&self) -> Vec<QueueName> {
        let with_waits = self.0.iter().filter(|(_, own)| !own.waits.is_empty());
        with_waits.map(|(queue, _)| queue.clone()).collect()
    }

    /// Takes the waits of a queue that count, given the time from [`read`].
    pub(super) fn release(&mut self, queue: &QueueName, due_at: u64) -> Vec<Wait> {
        let own = self.0.entry(queue.clone()).or_default();
        own.note.due_at = due_at;

        let mut waits = std::mem::take(&mut own.waits);
        waits.retain(|wait| wait.due_at > due_at);
        waits
    }
}

/// Returns for each queue up to when its retried jobs were due.
pub(super) async fn read(store: Store<'_>, queues: &[QueueName]) -> Result<Vec<u64>> {
    let keys = Vec::from_iter(queues.iter().map(|queue| RETRIED.key(queue.as_str())));
    let notes = store.get_all::<Note>(&keys).await?.into_iter();
    Ok(notes.map(|note| note.unwrap_or_default().due_at).collect())
}
