//! What a process knows about whether its backend demands encryption. `queue/encryption.rs` keeps
//! it up to date.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

/// The state that all handles of a driver share.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    /// Whether the backend has the mark of a program that encrypts.
    pub(crate) by_backend: AtomicBool,
    /// Set if `goqueue.toml` or the environment asks for encryption, and the program has ignored them.
    pub(crate) by_settings: OnceLock<()>,
    /// Limits how often the mark is read. Set when the driver connects, so a driver that the program
    /// has built itself never reads the mark.
    pub(crate) reads: OnceLock<Pace>,
    /// Limits how often the mark is written. Set by the first enqueue that encrypts.
    pub(crate) writes: OnceLock<Pace>,
}

/// Lets one of many callers do something from time to time. It takes no lock, since each enqueue
/// asks it.
#[derive(Debug)]
pub(crate) struct Pace {
    began: Instant,
    /// The milliseconds from `began` to the last turn.
    last: AtomicU64,
}

impl Pace {
    /// Creates a pace whose first turn has just been taken.
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            last: AtomicU64::new(0),
        }
    }

    /// Returns true for one caller, once `interval` has passed since the last turn.
    pub(crate) fn take_turn(&self, interval: Duration) -> bool {
        let now = self.began.elapsed();
        let last = self.last.load(Relaxed);
        let millis = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);

        now >= Duration::from_millis(last) + interval
            && (self.last.compare_exchange(last, millis, Relaxed, Relaxed)).is_ok()
    }
}
