//! Admits the jobs of a batch, records their ends, and pushes what these release.

// The files:
//
// - `member.rs` checks whether a job may start and continue, with the shared calls of
//   `admission.rs`.
// - `recorder.rs` collects the ends of jobs, and `advance.rs` stores them and releases dependents.
// - `push.rs` pushes jobs, and handles conflicts of unique keys.
// - `packed.rs` runs a packed job, which lives as long as its batch. `packed_end.rs` ends it
//   without a slot, `packed_retry.rs` brings it back for a retry, and `last_callbacks.rs` lets callbacks wait for its end.
// - `retry.rs` lets a batch run again when its dead letters are retried.
// - `decision.rs` has the decisions, which make no calls.

pub(crate) mod admission;
pub(crate) mod advance;
mod decision;
pub(crate) mod last_callbacks;
pub(crate) mod member;
pub(crate) mod packed;
mod packed_end;
pub(crate) mod packed_retry;
pub(crate) mod push;
pub(crate) mod recorder;
pub(crate) mod retry;
