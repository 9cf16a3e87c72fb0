//! Finished jobs: what has happened to each job, with the times, errors and logs of its attempts.
//!
//! With `finished.keep` in the configuration, workers store each run of each job.
//! [`Queue::finished`](crate::Queue::finished) finds them by id, tag, name, queue, outcome and
//! time.
//!
//! ```
//! # use goqueue_core::{Job, Queue, Result};
//! # async fn example(queue: Queue, ship: impl Job) -> Result<()> {
//! queue.enqueue(ship).tag("order:4711").await?;
//!
//! // Later, in any process:
//! for job in queue.finished().tag("order:4711").await?.items {
//!     println!("{}: {} after {} attempts", job.name, job.outcome, job.attempts.len());
//! }
//! # Ok(()) }
//! ```
//!
//! To keep what handlers log, use `JobLogs`, which needs the Cargo feature `job-logs`.
//!
//! Guide: `docs/src/finished-jobs.md`.
//!
//! # What is stored
//!
//! A payload is kept whole up to `finished.max_payload`, 256 KiB by default, so that the job can run
//! again. Of a larger one, the first [`MAX_PAYLOAD`] bytes are kept.
//!
//! Workers delete old entries, at most 1,000 at a time. Without `finished.keep`, they delete none.
//!
//! These leave no entry:
//!
//! - An attempt whose worker was killed.
//! - A job of a workflow that was skipped, and so was never enqueued.
//! - The jobs of a purge of more than 10,000 while no batch is kept, on SQS or while the state
//!   store refuses writes.
//!
//! # If the store is unreachable
//!
//! A worker stores a run before it settles the job, so the entry is there when `result` or a
//! batch's `wait` returns. If that call fails or takes more than two seconds, jobs go on, and the
//! worker keeps up to 16 MiB of runs in memory until the store is back. Further runs, and those
//! left when it stops, are logged as `missed`.
//!
//! A job is still found if its attempts are stored after its end, unless 4,096 or more attempts are
//! stored that late. A program starts even while `finished.url` is unreachable.

// The store has *runs*, not jobs: an entry for each run of a handler, and for each end without one.
// - `recorder.rs` collects the runs of a worker, with logs from `layer.rs` and `log.rs`.
// - `cancelled.rs` adds the jobs that end outside a worker, and `steps.rs` reads their steps.
// - `run.rs` encodes a run, `writer.rs` stores it, and `trim.rs` deletes old ones.
// - `query.rs` finds runs, and `entry.rs` combines them into a finished job.
// - `labels.rs` lists the encryption keys that they need.

pub(crate) mod cancelled;
mod entry;
mod labels;
#[cfg(feature = "job-logs")]
mod layer;
mod log;
mod query;
pub(crate) mod recorder;
mod run;
mod steps;
mod trim;
mod writer;

pub use entry::{FinishedAttempt, FinishedJob, FinishedOutcome};
#[cfg(feature = "job-logs")]
pub use layer::JobLogs;
pub use log::LogLine;
pub use query::FinishedQuery;

/// How many bytes are kept of a payload that is larger than `finished.max_payload`.
pub const MAX_PAYLOAD: usize = 4 * 1024;
/// How many of the last attempts of a job are returned, out of its last 4,096 runs. Runs that ended
/// in a snooze are left out first.
pub const MAX_ATTEMPTS: usize = 32;
