//! What every backend has in common between its callers and its [`Driver`]: waiting for jobs,
//! sharing a reservation out among queues, sending single pushes together, and passing a new job
//! directly to a waiting worker.
//!
//! All of it is available as methods of `dyn Driver`. The state is the driver's [`Dispatcher`], so
//! that all handles of a driver share it.

mod overdraft;
mod peers;
mod poll;
mod priorities;
mod push;
mod queues;
mod quota;
mod reserve;
mod waiters;
mod weights;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    codec::Demand,
    driver::{Driver, Setup},
    job::QueueName,
};

pub(crate) use overdraft::Overdraft;
pub(crate) use quota::Quota;
pub(crate) use reserve::ClaimOptions;
pub use reserve::ReserveRequest;
pub(crate) use weights::Weights;

use peers::Notice;
use priorities::Priorities;
use push::Pushes;
use queues::Queues;
use waiters::Waiters;

/// The waiting reservations and the pending pushes of a driver. Each driver owns one, and reports
/// ready jobs to it.
#[derive(Debug, Default)]
pub struct Dispatcher {
    waiters: Arc<Waiters>,
    queues: Arc<Mutex<Queues>>,
    pushes: Arc<Pushes>,
    priorities: Arc<Priorities>,
    alarms: watch::Sender<()>,
    pub(crate) overdraft: Overdraft,
    /// Set when the driver connects, and read by `Queue::new`. It is here and not behind a method
    /// of `Driver`, because a wrapper has to pass on the dispatcher. If a wrapper left out such a
    /// method, its queue would store payloads without encryption.
    pub(crate) setup: Mutex<Option<Arc<Setup>>>,
    pub(crate) demand: Demand,
    /// Each call that an enqueue makes in the background holds this for reading, so that others can
    /// wait for those calls.
    pub(crate) background: Arc<tokio::sync::RwLock<()>>,
}

impl Dispatcher {
    /// Creates a dispatcher without reservations.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a dispatcher with the same reservations and pushes, for another connection to the
    /// same store. For the memory driver; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn for_other_connection(&self) -> Self {
        Self {
            waiters: Arc::clone(&self.waiters),
            queues: Arc::clone(&self.queues),
            pushes: Arc::clone(&self.pushes),
            priorities: Arc::clone(&self.priorities),
            alarms: self.alarms.clone(),
            overdraft: Overdraft::default(),
            setup: Mutex::default(),
            demand: Demand::default(),
            background: Arc::default(),
        }
    }

    /// Wakes the reservations that wait for a job of these queues. A driver calls it when jobs
    /// became ready, or will be due earlier than the last claims reported.
    pub fn wake<'a>(&self, queues: impl IntoIterator<Item = &'a QueueName>) {
        let mut last = None;
        // Most batches are for one queue.
        for queue in queues {
            if last.replace(queue) != Some(queue) {
                self.queues.lock().wake(queue);
                self.waiters.wake(queue);
            }
        }
    }

    /// Like [`wake`](Self::wake), for a notification that all processes receive. With
    /// [`Polling::announce`](crate::driver::Polling::announce), they do not all claim the same job.
    pub fn notify(&self, queue: &QueueName) {
        self.queues.lock().notify(queue);
        self.waiters.wake(queue);
    }

    /// Takes a text that a process has sent with
    /// [`Polling::announce`](crate::driver::Polling::announce). Ignores any other text.
    pub fn receive(&self, text: &str) {
        for notice in text.lines().filter_map(Notice::parse) {
            let may_be_earlier = self.queues.lock().receive(&notice);
            if may_be_earlier {
                self.waiters.wake(&notice.queue);
            }
        }
    }

    /// Returns a receiver that changes when this process sets a timer.
    pub(crate) fn alarms(&self) -> watch::Receiver<()> {
        self.alarms.subscribe()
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
        self.queues.lock().wake_all();
        self.waiters.wake_all();
    }
}

impl dyn Driver {
    /// Tells the dormant workers of this process that a timer was set. Others find it with their
    /// next poll.
    pub(crate) fn announce_alarm(&self) {
        self.dispatcher().alarms.send_replace(());
    }
}
