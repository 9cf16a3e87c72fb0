//! What a worker reports about itself.

// Files:
// - `stats.rs`, `latency.rs`, `load.rs` and `health.rs` measure the worker in memory.
// - `presence.rs` stores its report for other processes, and `info.rs` and `runs.rs` read such
//   reports.
// - `report.rs` has the counts that a stopped worker returns.

pub(super) mod health;
pub(crate) mod info;
pub(super) mod latency;
mod load;
pub(super) mod presence;
pub(super) mod report;
pub(crate) mod runs;
pub(super) mod stats;
