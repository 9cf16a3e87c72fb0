//! The kinds of the records of jobs that an endpoint has accepted.

use super::ticket::Heartbeat;
use crate::store::{Labels, OnMove, Owner, RecordKind, Setting};

/// The last [`Heartbeat`] of a job. Without it, the request times out and is sent again.
pub(crate) const HEARTBEAT: RecordKind = RecordKind {
    name: "heartbeat",
    owner: Owner::ResumableJob,
    on_move: OnMove::Copied,
    labels: Labels::In(|json| {
        let beat: Heartbeat = serde_json::from_slice(json)?;
        Ok(beat.progress.labels().into())
    }),
};

/// A request that has had a callback before its step was stored.
pub(crate) const HEARD: RecordKind = RecordKind {
    name: "heard",
    owner: Owner::ResumableJob,
    on_move: OnMove::Copied,
    labels: Labels::Nowhere,
};

/// Why the last callback of a request was refused.
pub(crate) const REFUSAL: RecordKind = RecordKind {
    name: "refusal",
    owner: Owner::None,
    on_move: OnMove::Copied,
    labels: Labels::Nowhere,
};

/// One of the places that `max_accepted` gives an endpoint, or the notice that one was freed.
pub(crate) const PLACE: RecordKind = RecordKind {
    name: "place",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues { warning: None },
    labels: Labels::Nowhere,
};

/// A job whose result has come.
pub(crate) const NOTE: RecordKind = RecordKind {
    name: "result",
    owner: Owner::None,
    on_move: OnMove::WITH_QUEUE_IN_ID,
    labels: Labels::Nowhere,
};

/// Changes when a queue gets a [`NOTE`].
pub(crate) const NEW_NOTES: RecordKind = RecordKind {
    name: "results",
    owner: Owner::None,
    on_move: OnMove::WITH_QUEUE_IN_ID,
    labels: Labels::Nowhere,
};

/// The key with which `goqueue-serve` signs the URLs of callbacks. Endpoints still have the URLs of
/// the jobs that move.
pub(crate) const CALLBACK_KEY: RecordKind = RecordKind {
    name: "callbacks",
    owner: Owner::None,
    on_move: OnMove::Setting(Setting::CallbackKey),
    labels: Labels::Nowhere,
};
