//! The units of a limit, such as tokens, which handlers spend and correct.
//!
//! A caller waits in its slot, so the backlog stays in its queue with its priorities and groups.
//! The concurrency of the limit bounds the number of waiters.
//!
//! A task makes the calls for each waiter. Callers in one process share their calls, and a handler
//! may leave a future unpolled, as a `buffered` stream does. Such a future would hold up the others.
//!
//! `record.rs` decides whose turn it is, and `account.rs` calls the store.

mod account;
pub(super) mod record;

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use self::account::{Account, Answer, Claim, Request};
use super::Limit;
use crate::{
    config::limit::LONGEST_UNITS_WINDOW,
    context::{Attachment, JobContext, longest_silence},
    job::JobError,
    retry::TransientBackoff,
    system::random_number,
    telemetry::warn_once,
    window::Refund,
    worker::{Shared, StopReason},
};

/// Larger amounts count as this much, which is at least any quota. So no sum overflows.
const MOST_UNITS: u64 = u32::MAX as u64;
/// How long `correct` awaits its write, which then goes on in the background.
const CORRECTED_WITHIN: Duration = Duration::from_millis(250);
/// The delay of a job that is released because its limit has a long hold.
const WHILE_HELD: Duration = Duration::from_secs(60);

/// Units that a handler has [spent](JobContext::spend). They stay spent if this is dropped.
#[derive(Debug)]
pub struct Spent {
    cx: JobContext,
    account: Account,
    estimate: u64,
    /// Until when the estimate counts.
    until: u64,
}

/// How many steps a run had stored when it last got units.
#[derive(Debug, Default)]
struct LastGrant(Mutex<Option<u32>>);

impl Attachment for LastGrant {}

impl JobContext {
    /// Waits until a limit has this many [`units`](Limit::units) free, and spends them. Call it
    /// before each request to an API that counts tokens or points, with an estimate of the cost.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobResult};
    /// # struct Reply { tokens: u64 }
    /// # async fn complete(prompt: &str) -> std::io::Result<Reply> { Ok(Reply { tokens: 7 }) }
    /// # async fn example(cx: JobContext, prompt: String) -> JobResult {
    /// let spent = cx.spend("llm", prompt.len() as u64 / 4 + 1_000).await?;
    /// let reply = complete(&prompt).await?;
    /// spent.correct(reply.tokens).await;
    /// # Ok(()) }
    /// ```
    ///
    /// Callers on all workers are served in the order of their arrival. They wait in their slots,
    /// also while the state store is unreachable or the limit is [held](Self::hold_limit). That
    /// time does not count towards the timeout of the job or of a step. In a handler with
    /// [steps](Self::step), call it inside the step, so that a later run does not spend again.
    ///
    /// A call for more than the whole quota waits for an empty window, and logs a warning.
    ///
    /// In the drain of a `TestQueue`, the job is snoozed until its turn, so that the test can move
    /// the clock. A run that has spent units since its last step waits in real time instead.
    ///
    /// # Errors
    /// Return the error from the handler. If the worker shuts down or the limit is held for more
    /// than five minutes, it puts the job back without spending an attempt. The wait also ends with
    /// an error if the run is [cancelled](Self::cancelled). If there is no such limit or it has no
    /// `units`, the error is retried, since an operator may still set them.
    pub async fn spend(&self, limit: &str, units: u64) -> Result<Spent, JobError> {
        let Some(worker) = Shared::of(self) else {
            return Err("cannot spend units: the worker of this job has ended".into());
        };

        let account = Account {
            queue: self.queue_handle().clone(),
            name: limit.into(),
        };
        let claim = Claim {
            token: random_number() as u32,
            units: units.min(MOST_UNITS),
            waits: !self.leaves_wait_to_test(&worker),
        };

        let (reply, answer) = oneshot::channel();
        let waiter = Waiter {
            cx: self.clone(),
            worker: Arc::clone(&worker),
            account: account.clone(),
            claim,
        };
        worker.tasks.spawn(waiter.serve(reply).boxed());

        let until = tokio::select! {
            biased;
            answer = answer => answer.map_err(|_| self.stopped_waiting(limit))??,
            () = self.cancelled() => return Err(self.stopped_waiting(limit)),
        };

        self.running().note_sign_of_life();
        *self.last_grant().lock() = Some(self.running().stored_steps());
        Ok(Spent {
            cx: self.clone(),
            account,
            estimate: claim.units,
            until,
        })
    }

    /// Returns whether the job is to be snoozed instead of waiting, since a test moves the clock
    /// between drains.
    ///
    /// A run that has spent units since its last step waits in real time instead. After a snooze it
    /// would spend them again, and might never get to its next call.
    fn leaves_wait_to_test(&self, worker: &Shared) -> bool {
        let is_test = worker.settings.skips_time() || worker.settings.leaves_groups();
        is_test && *self.last_grant().lock() != Some(self.running().stored_steps())
    }

    fn last_grant(&self) -> &Mutex<Option<u32>> {
        &self.running().attachments.get_or_default::<LastGrant>().0
    }

    /// Returns the error of a wait that ends because its run has to stop.
    fn stopped_waiting(&self, limit: &str) -> JobError {
        match self.stop_reason() {
            // An ordinary error would become permanent in the last attempt of a step.
            Some(StopReason::Shutdown | StopReason::LeaseLost) => JobError::snooze(Duration::ZERO),
            _ => format!("stopped while waiting for units of limit `{limit}`").into(),
        }
    }
}

/// The task of one call of `spend`.
struct Waiter {
    cx: JobContext,
    worker: Arc<Shared>,
    account: Account,
    claim: Claim,
}

type Reply = oneshot::Sender<Result<u64, JobError>>;

impl Waiter {
    /// Replies with the time until which the units count. Drops `reply` if the worker stops first.
    async fn serve(self, mut reply: Reply) {
        let outcome = {
            let _excused = self.cx.running().excuse_time();
            self.wait(&mut reply).await
        };

        let undo = match outcome {
            Some(Ok(until)) => match reply.send(Ok(until)) {
                Ok(()) => return,
                Err(_) => Request::Refund(Arc::new(Refund::new(self.claim.units, until))),
            },
            Some(Err(error)) => {
                let _ = reply.send(Err(error));
                Request::Leave(self.claim.token)
            }
            None => {
                drop(reply);
                Request::Leave(self.claim.token)
            }
        };

        // If this is not stored, the waiter is forgotten soon after its turn, and unused units are
        // free at the end of their window.
        if self.claim.waits
            && !self.worker.is_store_away()
            && let Err(error) = self.account.submit(undo).await
        {
            tracing::debug!(%error, limit = &*self.account.name, "failed to give up units");
        }
    }

    /// Asks until the units are granted. Returns `None` if the caller is gone or the worker stops.
    async fn wait(&self, reply: &mut Reply) -> Option<Result<u64, JobError>> {
        let mut backoff = TransientBackoff::new();
        // The wait does not count towards a timeout, so it needs an end of its own in an outage.
        let patience = longest_silence(self.cx.running().run_number());
        let mut answered_at = Instant::now();

        loop {
            let answer = self.account.submit(Request::Spend(self.claim)).await;
            if answer.is_ok() {
                answered_at = Instant::now();
            }

            let pause = match answer {
                Ok(Answer::Granted { until, limit }) => {
                    self.warn_of_misuse(&limit);
                    return Some(Ok(until));
                }
                Ok(Answer::Wait { turn, .. }) if !self.claim.waits => {
                    return Some(Err(JobError::snooze(turn)));
                }
                // Only a hold lasts this long, and may last for days.
                Ok(Answer::Wait { turn, .. }) if turn > LONGEST_UNITS_WINDOW * 11 / 10 => {
                    return Some(Err(JobError::snooze(WHILE_HELD)));
                }
                Ok(Answer::Wait { pause, .. }) => pause,
                Ok(Answer::Refused(refusal)) => {
                    return Some(Err(self.account.error(refusal).into()));
                }
                Ok(Answer::Noted) => unreachable!("a claim is granted, put off or refused"),
                Err(error) if error.is_transient() && answered_at.elapsed() < patience => {
                    if self.worker.may_warn_of_store() {
                        tracing::warn!(%error, limit = &*self.account.name, "failed to spend units; retrying");
                    }
                    backoff.next_pause()
                }
                Err(error) => return Some(Err(error.into())),
            };

            // The test of health would otherwise mistake a long wait for a hang.
            self.cx.running().note_advance();

            tokio::select! {
                biased;
                () = reply.closed() => return None,
                () = self.worker.stop.cancelled() => return None,
                () = sleep(pause) => {}
            }
        }
    }

    fn warn_of_misuse(&self, limit: &Limit) {
        let (job, name) = (self.cx.name(), &*self.account.name);

        if let Some(quota) = limit.units
            && self.claim.units > u64::from(quota.count())
        {
            let message = format!(
                "job `{job}` spends {} units, but limit `{name}` allows only {quota}: such a call \
                 waits for an empty window, and the provider may refuse it",
                self.claim.units
            );
            warn_once(&["more than the quota", job, name], &message);
        }

        if !limit.covers(&self.cx.running().lease().queue) {
            let message = format!(
                "job `{job}` spends units of limit `{name}`, which lacks its queue `{}`: add the \
                 queue to the limit, or waiting jobs may take all slots of their workers",
                self.cx.queue()
            );
            warn_once(&["spend outside the limit", job, name], &message);
        }
    }
}

impl Spent {
    /// Replaces the estimate with the real cost. If that is lower, the difference is free again. If
    /// it is higher, the excess counts from now on and delays later callers.
    ///
    /// It never waits for units and never fails. If the state store is slow or unreachable, the
    /// write goes on in the background.
    pub async fn correct(self, units: u64) {
        let Self { cx, account, .. } = self;
        let units = units.min(MOST_UNITS);
        let request = match self.estimate.checked_sub(units) {
            Some(0) => return,
            Some(unused) => Request::Refund(Arc::new(Refund::new(unused, self.until))),
            None => Request::Excess(units - self.estimate),
        };
        let Some(worker) = Shared::of(&cx) else {
            return;
        };

        let write = store_correction(Arc::clone(&worker), account, request);
        let task = worker.tasks.spawn(write.boxed());

        let _excused = cx.running().excuse_time();
        let _ = timeout(CORRECTED_WITHIN, task).await;
    }
}

/// Repeats a correction until it is stored, or the units no longer count.
async fn store_correction(worker: Arc<Shared>, account: Account, request: Request) {
    let began = Instant::now();
    let mut backoff = TransientBackoff::new();

    while let Err(error) = account.submit(request.clone()).await {
        tracing::debug!(%error, limit = &*account.name, "failed to correct spent units");
        if !error.is_transient() || began.elapsed() > LONGEST_UNITS_WINDOW {
            return;
        }

        let pause = worker.stop.run_until_cancelled(sleep(backoff.next_pause()));
        if pause.await.is_none() {
            return;
        }
    }
}
