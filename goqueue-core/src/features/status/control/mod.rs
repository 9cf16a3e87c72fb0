//! Pausing queues, cancelling and replacing jobs, stopping runs, and requeueing dead letters. The
//! public types are exported by [`state`](crate::state).
//!
//! A caller never talks to a worker. It writes a record in the state store, which each worker reads
//! about once a second. Most rules in this folder deal with the moment in which a worker's copy is
//! out of date.
//!
//! Where a comment in this folder names a test, that test fails without the rule. The tests are in
//! `goqueue-core/tests/runtime`, or among the cases of `goqueue-conformance`, which
//! `cargo test -p goqueue-memory` runs.

// Files:
// - `pause.rs` and `cancel.rs` write the two records of a queue: its pause, and its *list* of
//   cancellations.
// - `stop.rs` adds requests to stop a run to the list, and `requeue.rs` exempts dead letters from
//   it.
// - `watch.rs` applies both records to the jobs of a worker, and `review.rs` removes cancelled jobs
//   that wait.
// - `keys.rs` ends a cancelled job whose unique key is needed, and `replaced.rs` a job that was
//   replaced while it ran.

mod cancel;
pub(crate) mod keys;
mod pause;
pub(crate) mod replaced;
mod requeue;
mod review;
mod stop;
pub(crate) mod watch;

pub use cancel::MAX_CANCELLED;
pub(crate) use cancel::{CANCELLATIONS, Cancellations, cancel_running, cancellations_key};
pub(crate) use pause::PAUSE;
use pause::pause_key;
pub use pause::{Pause, PauseInfo};
pub(crate) use requeue::{
    DeadLetters, REQUEUED, Retried, Runnable, exempt_from_names, is_requeued, lift_by_id,
    lift_cancellations, only_runnable,
};
