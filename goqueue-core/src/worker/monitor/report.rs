//! The counts that a worker returns when it stops.

/// The final report of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Runs that were settled, successful or failed. A job counts too if the worker had fetched it,
    /// and found it cancelled or replaced before its handler started.
    pub finished: u64,
    /// Failed runs among them, whose jobs are retried or dead-lettered.
    pub failed: u64,
    /// Jobs released because they were unfinished when the worker stopped, or for another reason
    /// listed at [`WorkerStats::released`](crate::WorkerStats::released).
    pub released: u64,
    /// Jobs that could not be released. They run again when their leases expire.
    pub abandoned: u64,
}
