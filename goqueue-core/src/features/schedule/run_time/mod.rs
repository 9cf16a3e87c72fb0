//! Schedules that are set at run time. Their record has the job, so any worker can fire them.
//!
//! Workers cannot ask for each of 100,000 schedules. So each has one *timer*, whose key begins with
//! its time, and workers read only the first timers. The record names its timer, and all other
//! timers with its name are stale. To move the timer, a process writes a new one, then the record,
//! and then deletes the former one. At whichever point the process is killed, the record names a
//! timer that exists and is not late. A stale timer is deleted when it is due.
//!
//! The worker that holds the timer is the only one that fires the schedule. A timer that is due is
//! therefore replaced by no other process. A timer that is early does no harm: the worker finds
//! nothing to run, and moves it.

// `set.rs` creates schedules, `change.rs` writes a record with its timer, `firing.rs` serves the
// due timers, and `stuck.rs` finds those that another worker takes but never fires.

mod change;
mod firing;
mod set;
mod stuck;

use serde::{Deserialize, Serialize};

use std::collections::BTreeSet;

use crate::{
    batch::records::labels::labels_of,
    driver::RecordKey,
    store::{Labels, OnMove, Owner, RecordKind},
};

pub(super) use change::Editor;
pub(super) use firing::{fire_due, serve};
pub(super) use stuck::Stuck;

/// The record of a schedule, with its job.
pub(crate) const SCHEDULE: RecordKind = RecordKind {
    name: "setschedule",
    owner: Owner::None,
    on_move: OnMove::Schedule,
    labels: Labels::In(|json| {
        let record: super::Record = serde_json::from_slice(json)?;
        let former = record.former_templates.iter().map(|(_, job)| job);
        let labels = former.chain(record.template.as_deref()).flat_map(labels_of);
        Ok(Vec::from_iter(BTreeSet::from_iter(labels)).join(","))
    }),
};

/// A [`Timer`]. A schedule that moves gets a new one.
pub(crate) const TIMER: RecordKind = RecordKind {
    name: "scheduletimer",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

pub(super) fn record_key(name: &str) -> RecordKey {
    SCHEDULE.key(name)
}

#[derive(Debug, Serialize, Deserialize)]
struct Timer {
    schedule: String,
    /// By the clock of the store, in milliseconds since the Unix epoch.
    written_at: u64,
    /// Whether it was written before its schedule existed.
    #[serde(default)]
    is_first: bool,
    /// Whether a worker has begun to fire it, and may have enqueued a job.
    #[serde(default)]
    is_taken: bool,
}

/// Returns how the ids of the timers for a time begin. They sort as their times do.
fn id_at(time: u64) -> String {
    format!("{time:015}")
}

/// Returns whether the timer with this id is for a later time.
/// An id is `TIME-RANDOM`, and `~` sorts after `-`.
fn is_after(id: &str, time: u64) -> bool {
    *id > *format!("{}~", id_at(time))
}
