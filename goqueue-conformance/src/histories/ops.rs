//! The operations of a random history.

use goqueue_core::driver::Verdict;

/// One operation. Times are in steps. Jobs and leases are selected by number from the existing
/// ones, so that a history is still valid when some operations are removed.
#[derive(Clone, Debug)]
pub(super) enum Op {
    /// Pushes one job.
    Push {
        queue: usize,
        delay: u32,
        ordering: Option<u8>,
        /// The unique key and its hold.
        unique: Option<(u8, u32)>,
    },
    /// Reserves jobs with one of two clients.
    Reserve {
        by: usize,
        /// Pairs of a queue and its share.
        shares: Vec<(usize, usize)>,
        max: usize,
        lease: u32,
    },
    /// Extends any earlier lease, which may be stale.
    Extend { lease: usize, by: u32 },
    /// Settles any earlier lease, which may be stale.
    Settle { lease: usize, end: Ending },
    /// Lets time pass.
    Elapse { steps: u32 },
    /// Requeues all dead letters of a queue or only one.
    Requeue { queue: usize, job: Option<usize> },
    /// Deletes all dead letters of a queue or only one.
    Delete { queue: usize, job: Option<usize> },
    /// Purges a queue.
    Purge { queue: usize },
}

impl Op {
    /// Returns whether the operation sets a delay, lease or hold of one step.
    pub(super) fn sets_next_step(&self) -> bool {
        matches!(
            self,
            Self::Push { delay: 1, .. }
                | Self::Push {
                    unique: Some((_, 1)),
                    ..
                }
                | Self::Reserve { lease: 1, .. }
                | Self::Extend { by: 1, .. }
                | Self::Settle {
                    end: Ending::Retry(1) | Ending::Release(1),
                    ..
                }
        )
    }
}

/// A verdict, with its time in steps.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ending {
    Ack,
    Retry(u32),
    Release(u32),
    Dead,
}

impl Ending {
    pub(super) fn verdict(self, time: impl Fn(u32) -> std::time::Duration) -> Verdict {
        match self {
            Self::Ack => Verdict::Ack,
            Self::Retry(steps) => crate::tools::retry(time(steps)),
            Self::Release(steps) => Verdict::Release { delay: time(steps) },
            Self::Dead => crate::tools::dead(),
        }
    }
}
