//! Notices the queues that many workers claim from.
//!
//! Their scans all read the same page of the index, and a server that runs a hundred at once spends
//! its time waiting for that page. So they take turns, under a named lock that lasts for one
//! message (`begin_turn.sql`).
//!
//! A turn has to be short. But between two claims of one worker, the others leave a deleted index
//! entry for each of their jobs, and a locking scan looks up the row of each entry. So a cheaper
//! read first finds where the scan has to begin (`first_entry.sql`).

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use goqueue_core::QueueName;
use parking_lot::Mutex;

/// A queue is crowded if a scan begins this many rows after the end of the last one. Passing fewer
/// deleted entries costs less than taking a turn.
const MANY: u64 = 150;

#[derive(Debug, Default)]
pub(crate) struct Crowds {
    /// For each queue, the row number at which its last scan ended, and whether that scan found the
    /// queue crowded.
    queues: Mutex<HashMap<QueueName, (u64, bool)>>,
    /// Whether the server has refused the statements of a turn. Claims then go on without turns.
    pub(crate) is_refused: AtomicBool,
}

/// Returns the name of the lock of a queue, as an SQL expression. MySQL accepts at most 64
/// characters.
pub(crate) fn lock_name(prefix: &str, queue: &QueueName) -> String {
    let mut hasher = DefaultHasher::new();
    (prefix, queue).hash(&mut hasher);
    format!(
        "CONCAT('goqueue-claim/{:x}/', CRC32(DATABASE()))",
        hasher.finish()
    )
}

impl Crowds {
    pub(crate) fn is_crowded(&self, queue: &QueueName) -> bool {
        let is_crowded = self.queues.lock().get(queue).is_some_and(|known| known.1);
        is_crowded && !self.is_refused.load(Relaxed)
    }

    /// Notes the row numbers of the first and the last job that a scan has found.
    pub(crate) fn note(&self, queue: &QueueName, found: Option<(u64, u64)>) {
        let mut all = self.queues.lock();
        match (all.get_mut(queue), found) {
            (Some(known), Some((first, last))) => *known = (last, first.abs_diff(known.0) > MANY),
            (Some(known), None) => known.1 = false,
            (None, Some((_, last))) => drop(all.insert(queue.clone(), (last, false))),
            (None, None) => {}
        }
    }
}
