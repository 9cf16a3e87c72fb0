//! Storing a single job: directly for a waiting worker, together with other single jobs, or alone.
//!
//! A job is sent immediately unless as many calls are in progress as the backend handles well
//! ([`BatchLimits::single_pushes`]). Later jobs are collected, and sent as one call when one of
//! these ends. So a single caller never waits, and many callers share round trips and commits.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    runtime::{self, Handle},
    sync::oneshot,
    task::yield_now,
    time::{Instant, sleep},
};

use super::{reserve::warn_of_unreleased, waiters::Recipient};
use crate::{
    driver::{BatchLimits, Driver, Lease, NewJob, PushOutcome},
    error::{Error, Result},
    retry::TransientBackoff,
};

/// The single jobs that wait for their call. Each runtime has its own list, so that a stalled
/// runtime does not delay the others.
#[derive(Debug, Default)]
pub(super) struct Pushes(Mutex<HashMap<runtime::Id, State>>);

#[derive(Debug, Default)]
struct State {
    in_progress: usize,
    pending: Vec<Pending>,
}

#[derive(Debug)]
struct Pending {
    job: NewJob,
    caller: oneshot::Sender<Result<PushOutcome>>,
}

enum Turn {
    Now(Box<NewJob>),
    Later(oneshot::Receiver<Result<PushOutcome>>),
}

impl Pushes {
    fn join(&self, job: NewJob, limit: usize) -> Turn {
        let mut runtimes = self.0.lock();
        let state = runtimes.entry(Handle::current().id()).or_default();

        if state.in_progress >= limit {
            let (caller, outcome) = oneshot::channel();
            state.pending.push(Pending { job, caller });
            return Turn::Later(outcome);
        }

        state.in_progress += 1;
        Turn::Now(Box::new(job))
    }

    /// Takes as many pending jobs as fit into one call.
    fn take(&self, runtime: runtime::Id, limits: BatchLimits) -> Vec<Pending> {
        let mut runtimes = self.0.lock();
        let Some(state) = runtimes.get_mut(&runtime) else {
            return Vec::new();
        };

        // Callers that gave up already count their push as failed.
        state.pending.retain(|pending| !pending.caller.is_closed());

        let mut fits = limits.fitting();
        let count = state
            .pending
            .iter()
            .take_while(|one| fits(one.job.body.len()))
            .count();

        let rest = state.pending.split_off(count);
        mem::replace(&mut state.pending, rest)
    }

    /// Ends a call, unless jobs are pending. Returns true if they are; the caller then has to send
    /// them.
    fn end_call(&self, runtime: runtime::Id) -> bool {
        let mut runtimes = self.0.lock();
        let Some(state) = runtimes.get_mut(&runtime) else {
            return false;
        };
        if !state.pending.is_empty() {
            return true;
        }

        state.in_progress -= 1;
        if state.in_progress == 0 {
            runtimes.remove(&runtime);
        }

        false
    }

    /// Ends a call of a runtime that has ended. Drops its pending jobs, which returns an error to
    /// their callers.
    fn give_up(&self, runtime: runtime::Id) {
        if let Some(state) = self.0.lock().get_mut(&runtime) {
            state.pending.clear();
        }
        self.end_call(runtime);
    }
}

impl dyn Driver {
    /// Stores one job. If a worker of this process waits for it, the job is stored under its lease
    /// and passed to it directly. If other single jobs are being stored, it is sent together with
    /// the next ones.
    ///
    /// # Errors
    /// The reason why the job is not stored, or not known to be stored.
    pub fn push_one(self: &Arc<Self>, job: NewJob) -> BoxFuture<'_, Result<PushOutcome>> {
        let can = self.capabilities();
        if can.direct_dispatch
            && let Some(recipient) = self.dispatcher().waiters.recipient(&job)
        {
            return Box::pin(self.push_to(job, recipient));
        }

        if can.batch.single_pushes < usize::MAX && job.is_plain() {
            return Box::pin(self.push_gathered(job));
        }

        Box::pin(self.push_alone(job))
    }

    /// Stores a job for a waiting reservation. Runs in its own task, so that the job reaches the
    /// worker even if the caller gives up.
    async fn push_to(self: &Arc<Self>, job: NewJob, recipient: Recipient) -> Result<PushOutcome> {
        let driver = Arc::clone(self);
        let pushed = tokio::spawn(async move {
            let duration = recipient.lease();
            let reserved = driver.push_leased(job, duration).await?;

            // Without a lease the job is ready, and dropping the recipient wakes the reservation.
            if let Some(reserved) = reserved
                && let Err(unwanted) = recipient.pass(reserved)
                && driver.release(unwanted.lease.clone()).await.is_err()
            {
                tokio::spawn(driver.repeat_release(unwanted.lease, duration));
            }

            Ok(PushOutcome::Stored)
        });

        pushed.await.unwrap_or_else(|error| {
            Err(Error::Backend {
                driver: self.capabilities().driver,
                operation: "push",
                transient: false,
                source: error.into(),
            })
        })
    }

    /// Repeats the release of a job that has missed its reservation, until the `duration` of its
    /// lease has passed.
    async fn repeat_release(self: Arc<Self>, lease: Lease, duration: Duration) {
        let began = Instant::now();
        let mut backoff = TransientBackoff::new();

        loop {
            sleep(backoff.next_pause()).await;
            match self.release(lease.clone()).await {
                Ok(()) => return,
                Err(error) if error.is_fatal() || began.elapsed() >= duration => {
                    return warn_of_unreleased(&lease, &error);
                }
                Err(_) => {}
            }
        }
    }

    async fn push_gathered(self: &Arc<Self>, job: NewJob) -> Result<PushOutcome> {
        let pushes = &self.dispatcher().pushes;
        match pushes.join(job, self.capabilities().batch.single_pushes) {
            Turn::Now(job) => {
                let _call = Call {
                    driver: self,
                    runtime: Handle::current(),
                };
                self.push_alone(*job).await
            }
            Turn::Later(outcome) => outcome.await.unwrap_or_else(|_| {
                Err(Error::Backend {
                    driver: self.capabilities().driver,
                    operation: "push",
                    transient: true,
                    source: "the runtime that was sending the job has ended".into(),
                })
            }),
        }
    }

    fn push_alone(&self, job: NewJob) -> impl Future<Output = Result<PushOutcome>> {
        let push = self.push(vec![job]);
        async move { push.await?.pop().ok_or_else(|| self.unanswered()) }
    }

    /// Returns the error for a driver that returned fewer results than jobs.
    pub(crate) fn unanswered(&self) -> Error {
        Error::Backend {
            driver: self.capabilities().driver,
            operation: "push",
            transient: false,
            source: "driver returned fewer results than jobs".into(),
        }
    }
}

/// A call with one job. When it ends, in whatever way, the pending jobs are sent.
struct Call<'a> {
    driver: &'a Arc<dyn Driver>,
    runtime: Handle,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if self.driver.dispatcher().pushes.end_call(self.runtime.id()) {
            let followup = Followup {
                driver: Arc::clone(self.driver),
                runtime: self.runtime.id(),
                is_done: false,
            };
            self.runtime.spawn(followup.run());
        }
    }
}

/// Sends the jobs that were collected during a call.
struct Followup {
    driver: Arc<dyn Driver>,
    runtime: runtime::Id,
    is_done: bool,
}

impl Followup {
    async fn run(mut self) {
        let limits = self.driver.capabilities().batch;
        loop {
            // Callers that just got a result may push more: let them join.
            yield_now().await;

            let pushes = &self.driver.dispatcher().pushes;
            let pending = pushes.take(self.runtime, limits);
            if pending.is_empty() {
                if pushes.end_call(self.runtime) {
                    continue;
                }
                self.is_done = true;
                return;
            }

            let split = |pending: Pending| (pending.job, pending.caller);
            let (jobs, callers): (Vec<_>, Vec<_>) = pending.into_iter().map(split).unzip();
            // Sending fails if the caller gave up.
            match self.driver.push(jobs).await {
                Ok(outcomes) => {
                    for (caller, outcome) in callers.into_iter().zip(outcomes) {
                        let _ = caller.send(Ok(outcome));
                    }
                }
                Err(error) => {
                    let error = Arc::new(error);
                    for caller in callers {
                        let _ = caller.send(Err(Error::Batch(Arc::clone(&error))));
                    }
                }
            }
        }
    }
}

impl Drop for Followup {
    fn drop(&mut self) {
        if !self.is_done {
            self.driver.dispatcher().pushes.give_up(self.runtime);
        }
    }
}
