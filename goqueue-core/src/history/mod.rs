//! What ran in the last hour, day and 30 days. See [`Queue::history`](crate::Queue::history).
//!
//! Each worker counts its runs in memory, and adds them to the state store after five seconds, then every 15,
//! and when it stops. Such a report takes three calls, and more if it collides with another one. An idle
//! worker makes none.
//!
//! There is one record of at most 64 KiB for each step, so at most 138 records and 9 MB. A record holds about
//! 150 busy job names. Beyond that, the rarest names of the step are counted as `(other)`, and so are jobs
//! without a handler.

mod histogram;
mod period;
mod query;
mod record;
pub(crate) mod reporter;

pub use histogram::Percentiles;
pub(crate) use period::KIND;
pub use period::Period;
pub use query::{History, HistoryQuery, JobRuns, Point, Runs};
