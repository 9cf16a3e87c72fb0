//! How many jobs ran and failed in the last hour, day or 30 days, and how long they waited and
//! took.
//!
//! Workers record these numbers without any setup. Read them with
//! [`Queue::history`](crate::Queue::history):
//!
//! ```
//! # use goqueue_core::{Queue, Result, history::Period};
//! # async fn example(queue: Queue) -> Result<()> {
//! let history = queue.history(Period::Day).queue("mail").await?;
//! println!("{} runs succeeded, {} failed", history.total.succeeded, history.total.failed());
//! # Ok(()) }
//! ```
//!
//! A worker reports every 15 seconds, so the latest runs may be missing. The history takes at most
//! 9 MB in the state store. Each point in time has room for about 150 job names. Rarer names, and
//! jobs without a handler, count as `(other)`.
//!
//! Guide: `docs/src/dashboard.md`.

// Each worker counts its runs in memory, and adds them to the state store after five seconds, then
// every 15, and when it stops. Such a report takes three calls, and more if it collides with
// another one. An idle worker makes none. A worker that is behind also counts the ready jobs once a
// minute.
//
// There is one record of at most 64 KiB for each step, so at most 138 records and 9 MB. A record
// holds about 150 busy job names. Beyond that, the rarest names of the step are counted as
// `(other)`, and so are jobs without a handler.

// A *step* is the time that one record covers, such as a minute (`period.rs`).
// - `reporter.rs` counts runs, `refusal.rs` classifies those that were put back, `cuts.rs` follows
//   those that were lost or interrupted, and `backlogs.rs` counts ready jobs. `requeued.rs` finds the
//   waits that do not count.
// - `record.rs` and `histogram.rs` have the stored form, and `query.rs` reads it.

mod backlogs;
mod cuts;
mod histogram;
mod period;
mod query;
mod record;
mod refusal;
pub(crate) mod reporter;
pub(crate) mod requeued;

pub use histogram::Percentiles;
pub(crate) use period::KIND;
pub use period::Period;
pub use query::{History, HistoryQuery, JobRuns, Point, Runs};
