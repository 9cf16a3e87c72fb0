//! Unique keys: one row per key in use.

use std::collections::HashMap;

use goqueue_core::{JobId, QueueName, driver::NewJob};
use sqlx::mysql::MySqlRow;

use crate::{
    clock::{self, NEVER},
    error::Fault,
    row,
    sql::{Hex, Message, Name, by_key, joined, sql},
};

/// The job that holds each key.
pub(crate) type Holders = HashMap<(QueueName, Vec<u8>), Holder>;

/// The job that holds a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holder {
    pub(crate) id: JobId,
    /// Whether the job was pushed again while it already held the key.
    is_repeated: bool,
}

impl Holder {
    /// Returns whether this job has just taken the key.
    pub(crate) fn is_new(self, job: JobId) -> bool {
        self.id == job && !self.is_repeated
    }
}

/// Adds statements to `message` that take the keys of `jobs`, in an open transaction. Returns the
/// index of the result that lists the holders: a job that does not hold its own key is a duplicate.
pub(crate) fn take(message: &mut Message, prefix: &str, jobs: &[&NewJob]) -> Option<usize> {
    take_free(message, prefix, jobs)?;
    Some(message.add(sql!("key_holders", prefix, keys = keys(jobs))))
}

/// Adds the statement that takes the free keys of `jobs`, if they have keys, and returns its index.
pub(crate) fn take_free(message: &mut Message, prefix: &str, jobs: &[&NewJob]) -> Option<usize> {
    // Always lock the keys in the same order, to avoid deadlocks. The sort is stable: of two jobs
    // with one key, the first gets it.
    let mut keyed: Vec<_> = jobs
        .iter()
        .filter_map(|job| Some((job, job.unique.as_ref()?)))
        .collect();
    if keyed.is_empty() {
        return None;
    }

    keyed.sort_by_key(|(job, unique)| (&job.queue, &unique.key));
    keyed.dedup_by_key(|(job, unique)| (&job.queue, &unique.key));

    let rows = joined(&keyed, ",", |text, (job, unique)| {
        use std::fmt::Write;
        write!(
            text,
            "({}, {}, {}, {} + {}, {})",
            Name(&job.queue),
            Hex(unique.key.as_bytes()),
            Hex(job.id.as_uuid().as_bytes()),
            clock::NOW,
            clock::delay(unique.hold),
            NEVER
        )
    });
    Some(message.add(sql!("take_keys", prefix, rows = rows, never = NEVER)))
}

/// Reads the holders. May add a statement to `message`, which must be sent before the commit.
pub(crate) fn holders(
    rows: &[MySqlRow],
    prefix: &str,
    message: &mut Message,
) -> Result<Holders, Fault> {
    let mut holders = Holders::new();
    let mut marked = Vec::new();
    for row in rows {
        let key = Key::read(row)?;
        let is_repeated = row::get::<i64>(row, "marked")? != 0;
        if is_repeated {
            marked.push(key.clone());
        }
        let Key { queue, key, id } = key;
        holders.insert((queue, key), Holder { id, is_repeated });
    }

    if !marked.is_empty() {
        message.add(sql!("unmark_keys", prefix, keys = rows_of(&marked)));
    }
    Ok(holders)
}

fn keys(jobs: &[&NewJob]) -> String {
    let keyed = jobs
        .iter()
        .filter_map(|job| Some((&job.queue, job.unique.as_ref()?.key.as_bytes())));
    by_key("unique_key", keyed)
}

/// A unique key and the job that holds it.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) queue: QueueName,
    pub(crate) key: Vec<u8>,
    pub(crate) id: JobId,
}

impl Key {
    pub(crate) fn read(row: &MySqlRow) -> Result<Self, Fault> {
        Ok(Self {
            queue: row::queue(row)?,
            key: row::get(row, "unique_key")?,
            id: row::id(row)?,
        })
    }
}

/// Returns a condition for the rows of these keys, if those jobs still hold them. A job has only
/// one key, so no other row matches both lists.
pub(crate) fn rows_of(keys: &[Key]) -> String {
    use std::fmt::Write;

    let ids = joined(keys, ",", |text, Key { id, .. }| {
        write!(text, "{}", Hex(id.as_uuid().as_bytes()))
    });
    let keys = by_key(
        "unique_key",
        keys.iter().map(|key| (&key.queue, &key.key[..])),
    );
    format!("({keys}) AND id IN ({ids})")
}
