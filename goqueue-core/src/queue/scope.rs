//! Tells the calls of a `Queue` that a running job makes them. The handler may use any handle, so
//! the worker marks its thread while it polls the handler.

use std::{cell::Cell, future::poll_fn, pin::pin};

use crate::{
    dispatch::Overdraft,
    job::{Envelope, JobId, QueueName, hash_key_in},
};

thread_local! {
    /// The scope of the running job whose future this thread is polling.
    static SCOPE: Cell<Option<JobScope>> = const { Cell::new(None) };
}

/// Awaits a future whose calls of `enqueue` come from a job that is running elsewhere, for example
/// in another service. A full backend then takes these jobs within a bound, as it takes those of
/// handlers.
///
/// Handlers do not need this.
pub async fn on_behalf_of_job<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut scope = JobScope::default();
    poll_fn(|task| scope.enter(|| future.as_mut().poll(task))).await
}

/// What the calls of one run know of it, through whichever handle they are made.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JobScope {
    /// Set once the run has stored a successor beyond the limit. Its further successors get a
    /// higher bound, since a run that fails halfway stores its first successors again in each
    /// attempt.
    has_overdrawn: bool,
    /// The number of its [`WaitForJob`]s.
    waits: u32,
    /// The job, and the hash of the unique key that it holds until it ends.
    key: Option<(JobId, u128)>,
}

/// A guard for a call that waits for another job. It has no effect outside a handler.
pub(crate) struct WaitForJob(());

impl WaitForJob {
    pub(crate) fn begin() -> Self {
        JobScope::change(|scope| scope.waits += 1);
        Self(())
    }
}

impl Drop for WaitForJob {
    fn drop(&mut self) {
        JobScope::change(|scope| scope.waits = scope.waits.saturating_sub(1));
    }
}

impl JobScope {
    /// Returns the scope for a run of a job in this queue.
    pub(crate) fn of(queue: &QueueName, job: &Envelope) -> Self {
        let is_freed_at_end = job.unique_for.is_none() && !job.is_unique_until_started();
        let key = job.unique_key.as_ref().filter(|_| is_freed_at_end);
        Self {
            key: key.map(|key| (job.id, hash_key_in(queue, key))),
            ..Self::default()
        }
    }

    /// Returns the running job, if it holds this unique key.
    pub(super) fn holder_of_key(queue: &QueueName, key: &str) -> Option<JobId> {
        let (holder, held) = SCOPE.get()?.key?;
        (held == hash_key_in(queue, key)).then_some(holder)
    }

    /// Calls `poll`. Jobs that it enqueues through any handle count as successors of this run.
    pub(crate) fn enter<T>(&mut self, poll: impl FnOnce() -> T) -> T {
        struct Leave<'a> {
            own: &'a mut JobScope,
            outer: Option<JobScope>,
        }

        impl Drop for Leave<'_> {
            fn drop(&mut self) {
                *self.own = SCOPE.replace(self.outer).unwrap_or_default();
            }
        }

        let outer = SCOPE.replace(Some(*self));
        let _leave = Leave { own: self, outer };
        poll()
    }

    /// Returns the debt at which the current run must stop borrowing.
    pub(super) fn credit() -> usize {
        match SCOPE.get() {
            Some(scope) if scope.has_overdrawn => Overdraft::LIMIT_WITHIN_RUN,
            _ => Overdraft::LIMIT,
        }
    }

    pub(super) fn note_overdraft() {
        Self::change(|scope| scope.has_overdrawn = true);
    }

    /// Returns whether this thread is polling a handler.
    pub(super) fn is_entered() -> bool {
        SCOPE.get().is_some()
    }

    pub(crate) fn awaits_job(self) -> bool {
        self.waits > 0
    }

    /// Changes the scope of the current run, if there is one.
    fn change(change: impl FnOnce(&mut Self)) {
        if let Some(mut scope) = SCOPE.get() {
            change(&mut scope);
            SCOPE.set(Some(scope));
        }
    }
}
