//! What ran in the last hour, day and 30 days. See [`Queue::history`](crate::Queue::history).
//!
//! Each worker counts its runs in memory, and adds them to the state store every 15 seconds and when it stops.

mod histogram;
mod period;
mod query;
mod record;
pub(crate) mod reporter;

pub use histogram::Percentiles;
pub use period::Period;
pub use query::{History, HistoryQuery, JobRuns, Point, Runs};
