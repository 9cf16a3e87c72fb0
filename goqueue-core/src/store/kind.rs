//! Kinds of records. Each feature declares its own, and `wiring.rs` lists them.
//!
//! A move, `erase` and `key_usage` read the records of all features. They learn from the kind what
//! to do with a record, so a declaration has no defaults. This file is the only one in the core
//! that creates keys.

use serde_json::Value;

use crate::{codec::StoredValue, driver::RecordKey};

/// A kind of record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordKind {
    /// The stored name: up to 20 ASCII letters. It never changes.
    pub(crate) name: &'static str,
    pub(crate) owner: Owner,
    pub(crate) on_move: OnMove,
    pub(crate) labels: Labels,
}

/// Whose data a record has. `erase` deletes a [tagged](super::Write::tagged) record when its owner
/// no longer needs it.
///
/// The id of a record with an owner is the id of that owner, optionally followed by `/` and more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The key names no job or batch. Of these records, `erase` only deletes the results of callbacks.
    None,
    /// A job that runs correctly without the record.
    Job,
    /// A job that would repeat work without the record. `erase` needs proof that the job has ended.
    ResumableJob,
    /// A batch or a workflow.
    Batch,
}

/// What a move to a backend with another state store does with a record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnMove {
    /// The record only concerns the source.
    Stays,
    /// The record is copied by every move, since a job of any queue may need it.
    Copied,
    /// The record is copied if the function returns true. Its arguments are the id, the value, and
    /// a test whether a queue moves.
    CopiedIf(fn(&str, &Value, QueueMoves<'_>) -> bool),
    /// The record is copied if all queues move. Otherwise the report of the move has the warning.
    WithAllQueues { warning: Option<&'static str> },
    /// The record ties a parent to its child. It is copied if all queues move, and otherwise the
    /// parent stays.
    Call,
    /// The record is handed over with all batches and workflows, or stays with them.
    WithBatches,
    /// The record is a schedule that was set at run time, which leaves the source.
    Schedule,
    /// The record is copied once, unless the target has its own.
    Setting(Setting),
}

/// Returns whether the queue with this name moves.
pub(crate) type QueueMoves<'a> = &'a dyn Fn(&str) -> bool;

/// The settings of operators. Each has its own rule for the case that the target of a move already
/// has the setting.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Setting {
    Pause,
    GroupHolds,
    Cancellations,
    LimitUsage,
    DeclaredSchedule,
    CallbackKey,
}

/// Where a record has values that a codec has encoded, for `key_usage`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Labels {
    /// The record has no encoded values.
    Nowhere,
    /// The function returns the labels of all encoded values in the JSON of a record, separated by
    /// commas.
    In(fn(&[u8]) -> serde_json::Result<String>),
    /// The record is a part of a document, which may be a job of a batch that is in no queue yet.
    InWaitingJob,
}

impl Labels {
    /// For a record that is a [`StoredValue`], or has its fields.
    pub(crate) const IN_VALUE: Self = Self::In(|json| {
        let value: StoredValue = serde_json::from_slice(json)?;
        Ok(value.labels().into())
    });
}

impl OnMove {
    /// For a record that names its queue in the field `queue`.
    pub(crate) const WITH_QUEUE_IN_VALUE: Self =
        Self::CopiedIf(|_, value, moves| value["queue"].as_str().is_none_or(moves));

    /// For a record whose id is the name of its queue, optionally followed by `/` or a space and
    /// more.
    pub(crate) const WITH_QUEUE_IN_ID: Self =
        Self::CopiedIf(|id, _, moves| id.split(['/', ' ']).next().is_some_and(moves));
}

impl RecordKind {
    /// Returns the key of a record of this kind.
    pub(crate) fn key(self, id: impl Into<String>) -> RecordKey {
        RecordKey::new(self.name, id)
    }

    /// Returns whether a key has this kind.
    pub(crate) fn has(self, key: &RecordKey) -> bool {
        key.kind == self.name
    }

    /// Returns the kind with this name. `None` for the records of a newer release, or of the
    /// program itself.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|kind| kind.name == name).copied()
    }
}

/// What the SQS driver notes about one of its messages.
pub(crate) const SQS_NOTE: RecordKind = RecordKind {
    name: "sqsnote",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// The records with which a driver tests its permissions.
pub(crate) const DIAGNOSIS: RecordKind = RecordKind {
    name: "doctor",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};
