//! What every backend has in common between its callers and its [`Driver`]: waiting for jobs,
//! sharing a reservation out among queues, sending single pushes together, and passing a new job
//! directly to a waiting worker.
//!
//! All of it is available as methods of `dyn Driver`. The state is the driver's [`Dispatcher`], so
//! that all handles of a driver share it.

mod priorities;
mod push;
mod reserve;
mod waiters;

use crate::job::QueueName;

pub use reserve::ReserveRequest;

use priorities::Priorities;
use push::Pushes;
use waiters::Waiters;

/// The waiting reservations and the pending pushes of a driver. Each driver owns one, and reports
/// ready jobs to it.
#[derive(Debug, Default)]
pub struct Dispatcher {
    waiters: Waiters,
    pushes: Pushes,
    priorities: Priorities,
}

impl Dispatcher {
    /// Creates a dispatcher without reservations.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes the reservations that wait for a job of these queues. A driver calls it when jobs
    /// became ready, or will be due earlier than the last claims reported.
    pub fn wake<'a>(&self, queues: impl IntoIterator<Item = &'a QueueName>) {
        self.waiters.wake(queues);
    }

    /// Returns whether a reservation waits for jobs. Drivers that have to look for jobs of other
    /// processes do so only then.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.waiters.any()
    }

    /// Wakes all reservations. A driver calls it when it is closed, or may have missed
    /// notifications.
    pub fn wake_all(&self) {
        self.waiters.wake_all();
    }
}
