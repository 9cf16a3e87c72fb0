//! The kinds of the records of batches and workflows. `mod.rs` explains the terms.

use super::head::Head;
use crate::store::{Labels, OnMove, Owner, RecordKind};

/// The [`Head`].
pub(crate) const HEAD: RecordKind = RecordKind {
    name: "batchhead",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::In(|json| {
        let head: Head = serde_json::from_slice(json)?;
        // Only a creator that completes the batch hashes payloads with these codecs.
        Ok(if head.is_sealed {
            String::new()
        } else {
            head.hashed_with
        })
    }),
};

/// The entry of a batch in the list of all batches.
pub(crate) const LISTED_BATCH: RecordKind = RecordKind {
    name: "batch",
    owner: Owner::None,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// The entry of a workflow in the list of all workflows.
pub(crate) const LISTED_WORKFLOW: RecordKind = RecordKind {
    name: "workflow",
    owner: Owner::None,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// A part of a job that is in no queue yet, or of the graph of a workflow.
pub(crate) const DOCUMENT: RecordKind = RecordKind {
    name: "batchjob",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::InWaitingJob,
};

/// The output of a job.
pub(crate) const OUTPUT: RecordKind = RecordKind {
    name: "batchoutput",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::IN_VALUE,
};

/// The marks of some members.
pub(crate) const PAGE: RecordKind = RecordKind {
    name: "batchpage",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// The choice among the copies of a job, or the note of a call that has added parts.
pub(crate) const COPY: RecordKind = RecordKind {
    name: "batchcopy",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// A timer. Its id begins with its time.
pub(crate) const TIMER: RecordKind = RecordKind {
    name: "batchtimer",
    owner: Owner::None,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// A cancellation that came before the batch was unpacked.
pub(crate) const EARLY_CANCEL: RecordKind = RecordKind {
    name: "batchcancel",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// The batch that has a key.
pub(crate) const KEY: RecordKind = RecordKind {
    name: "batchkey",
    owner: Owner::None,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// The batch that a packed one with the same key has become part of.
pub(crate) const JOINED: RecordKind = RecordKind {
    name: "batchjoined",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// The packed job that was last enqueued with a key.
pub(crate) const PACKED_KEY: RecordKind = RecordKind {
    name: "batchpacked",
    owner: Owner::None,
    // A mover stores it again with the job.
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// The error of a dead or discarded job, for its workflow or its packed job. An old batch also
/// keeps that packed job here, once it has ended as dead.
pub(crate) const FAILURE: RecordKind = RecordKind {
    name: "batcherror",
    owner: Owner::Batch,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

/// The last batch of a schedule whose batches do not overlap. No longer written, but stored
/// data may have it.
pub(crate) const SCHEDULE_TURN: RecordKind = RecordKind {
    name: "batchturn",
    owner: Owner::None,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};
