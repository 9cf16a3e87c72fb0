//! Keeps a worker's [`Allowance`] of one limit in step with the store. This file decides when an
//! exchange is due, and `exchange.rs` makes it.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    Limit,
    allowance::{Allowance, LINGER},
    exchange::Notes,
    usage::Holder,
};
use crate::{
    context::Interruption, driver::Record, job::QueueName, queue::Queue, retry::TransientBackoff,
    store::until_written, worker::RunningSet,
};

/// How often a worker asks whether a full limit has room.
pub(super) const POLL: Duration = Duration::from_millis(350);
/// A pool with permits reads its record itself if the worker's poll has not brought it for this
/// long. The record says whether the limit is held or other workers wait.
const REFRESH: Duration = Duration::from_millis(1_500);

/// What the pools of a worker have in common.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) queue: Queue,
    pub(super) served: Vec<QueueName>,
    pub(super) lease: Duration,
    /// Notified when there may be room or jobs.
    pub(super) changed: Notify,
}

/// One limit in one worker.
#[derive(Debug)]
pub(super) struct Pool {
    pub(super) name: String,
    pub(super) owner: Arc<Owner>,
    /// The entry of this worker while it holds nothing.
    pub(super) identity: Holder,
    allowance: Mutex<Allowance>,
    /// Wakes the pool's task when an exchange may be due.
    wanted: Notify,
    /// Notified when the worker may have begun to reuse its starts.
    pub(super) reusing: Notify,
    /// Set by the worker's poll, and taken by the pool's task.
    polled: Mutex<Option<Polled>>,
}

/// The record of the limit, from a poll that began at this instant.
pub(super) type Polled = (Instant, Option<Record>);

/// Keeps the room of a pool from being returned.
pub(super) struct Pinned<'a>(&'a Pool);

impl Pool {
    pub(super) fn new(name: &str, owner: &Arc<Owner>) -> Self {
        let host = gethostname::gethostname();
        let host = host.to_string_lossy();

        Self {
            name: name.into(),
            owner: Arc::clone(owner),
            identity: Holder {
                id: crate::system::random_number(),
                host: host[..host.floor_char_boundary(64)].into(),
                process: std::process::id(),
                ..Holder::default()
            },
            allowance: Mutex::new(Allowance::new()),
            wanted: Notify::new(),
            reusing: Notify::new(),
            polled: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Allowance> {
        self.allowance.lock()
    }

    /// Applies other numbers. No job is reserved until the store has confirmed the room under them.
    pub(super) fn set_limit(&self, limit: Limit) {
        let mut own = self.lock();
        own.limit = Arc::new(limit);
        own.revision += 1;
    }

    /// Starts an exchange with the record that the worker's poll has just read.
    pub(super) fn refresh(&self, asked: Instant, record: Option<Record>) {
        *self.polled.lock() = Some((asked, record));
        self.wanted.notify_one();
    }

    pub(super) fn pin(&self) -> Pinned<'_> {
        self.lock().pins += 1;
        Pinned(self)
    }

    /// Asks for room for this many jobs, and returns whether there is any. Waits for the answer
    /// only while there is none, and not for a store that fails or hangs, since other queues wait
    /// as well.
    pub(super) async fn ask(&self, queue: &QueueName, jobs: u32) -> bool {
        if self.lock().ask(queue, jobs, Instant::now()) {
            self.wanted.notify_one();
        }

        loop {
            let changed = self.owner.changed.notified();
            let until = {
                let own = self.lock();
                match &own.request {
                    _ if own.room(Instant::now()) > 0 => return true,
                    Some(request) if own.error.is_none() => request.at + POLL + own.latency * 3,
                    _ => return false,
                }
            };

            if until <= Instant::now() || timeout_at(until, changed).await.is_err() {
                return false;
            }
        }
    }

    /// Returns what no job uses to the store, without the usual delay.
    pub(super) fn release(&self) {
        self.lock().kept_until = Instant::now();
        self.wanted.notify_one();
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self: Arc<Self>, running: &RunningSet) {
        tokio::join!(self.keep(), self.stop_expired(running), self.reuse());
    }

    /// Makes kept starts available again as their windows end.
    async fn reuse(&self) {
        loop {
            let (next, has_room) = self.lock().reuse_starts(Instant::now());
            if has_room {
                self.owner.changed.notify_waiters();
            }

            match next {
                Some(at) => sleep_until(at).await,
                None => self.reusing.notified().await,
            }
        }
    }

    /// Stops the jobs whose permits could not be renewed, since other workers are about to get
    /// them.
    async fn stop_expired(&self, running: &RunningSet) {
        loop {
            let now = Instant::now();
            let until = self.lock().valid_until;
            if now < until {
                sleep_until(until).await;
                continue;
            }

            if self.lock().limit.concurrency.is_some() {
                for job in running.matching(|job| {
                    job.interruption().is_none()
                        && job.permit().is_some_and(|permit| permit.runs_in(self))
                }) {
                    tracing::warn!(limit = self.name, job = %job.lease().id, "permit expired; releasing job");
                    job.stop(Interruption::Revoked);
                }
            }

            sleep(self.owner.lease / 4).await;
        }
    }

    /// Makes each exchange when it is due, and repeats it until it succeeds.
    async fn keep(&self) {
        let mut notes = Notes::default();
        let mut backoff = TransientBackoff::new();

        loop {
            notes.polled = self.until_due(notes.renew_at).await;
            notes.renew_at.take_if(|at| *at <= Instant::now());
            self.lock().is_busy = true;

            while let Err(error) = until_written(&mut notes, |notes| self.exchange(notes)).await {
                let error = Arc::new(error);
                if self.lock().error.replace(Arc::clone(&error)).is_none() {
                    tracing::warn!(%error, limit = self.name, "failed to get permits; the limit's queues wait");
                }
                self.owner.changed.notify_waiters();
                sleep(backoff.next_pause().min(self.owner.lease / 4)).await;
            }

            backoff.reset();
            self.lock().is_busy = false;
            self.owner.changed.notify_waiters();
        }
    }

    /// Waits until there is something to ask for, to return or to renew. Returns the record if the
    /// poll has read it.
    async fn until_due(&self, renew_at: Option<Instant>) -> Option<Polled> {
        let interval = REFRESH.min(self.owner.lease / 4);
        let since = Instant::now();
        let refresh_at = (since + interval).min(renew_at.unwrap_or(since + interval));

        loop {
            // An earlier poll may have missed the last write.
            let polled = self.polled.lock().take().filter(|(at, _)| *at > since);
            let holds_any = {
                let own = self.lock();
                let now = Instant::now();
                if polled.is_some()
                    || own.request.is_some()
                    || own.has_surplus(now)
                    || (own.holds_any() && now >= refresh_at)
                {
                    return polled;
                }
                own.holds_any()
            };

            if holds_any {
                let until = refresh_at.min(Instant::now() + LINGER);
                let _ = timeout_at(until, self.wanted.notified()).await;
            } else {
                self.wanted.notified().await;
            }
        }
    }
}

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        let mut own = self.0.lock();
        own.pins -= 1;
        if own.has_surplus(Instant::now()) {
            self.0.wanted.notify_one();
        }
    }
}
