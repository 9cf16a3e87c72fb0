//! The task that asks for the units of one call.
//!
//! Callers in one process share their calls, and a handler may leave a future unpolled, as a
//! `buffered` stream does. Such a future would hold up the others, so each call has a task.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    Grant,
    account::{Account, Answer, Claim, Refusal, Request},
};
use crate::{
    context::{JobContext, longest_silence},
    job::JobError,
    limit::Limit,
    retry::TransientBackoff,
    telemetry::warn_once,
    window::Refund,
    worker::Shared,
};

/// For how long a job is snoozed, and its limit held, if its wait would be long. A correction or a new
/// quota may shorten the wait, and nothing would wake the job then.
const WHILE_LONG: Duration = Duration::from_secs(60);

pub(super) struct Waiter {
    cx: JobContext,
    worker: Arc<Shared>,
    account: Account,
    claim: Claim,
}

type Reply = oneshot::Sender<Result<Grant, JobError>>;

impl Waiter {
    pub(super) fn new(cx: &JobContext, worker: &Arc<Shared>, limit: &str, claim: Claim) -> Self {
        let queue = cx.queue_handle().clone();
        // This only saves a call. The store's answer corrects it. The job's budgets lack those
        // that do not cover its queue, so the configuration is asked too.
        let configured = queue.config().limits.get(limit);
        let is_budget = cx.budgets().iter().any(|name| name == limit)
            || configured.is_some_and(|limit| limit.budget.is_some());
        let group = if is_budget { group_of(cx) } else { None };

        Self {
            cx: cx.clone(),
            worker: Arc::clone(worker),
            account: Account {
                queue,
                name: limit.into(),
                group,
            },
            claim,
        }
    }

    /// Replies with the units. Drops `reply` if the worker stops first.
    pub(super) async fn serve(mut self, mut reply: Reply) {
        let cx = self.cx.clone();
        let outcome = {
            let _excused = cx.running().excuse_time();
            self.wait(&mut reply).await
        };

        let undo = match outcome {
            Some(Ok(until)) => {
                let account = self.account.clone();
                if reply.send(Ok(Grant { account, until })).is_ok() {
                    return;
                }
                Request::Refund(Arc::new(Refund::new(self.claim.units, until)))
            }
            Some(Err(error)) => {
                let _ = reply.send(Err(error));
                Request::Leave(self.claim.token)
            }
            None => {
                drop(reply);
                Request::Leave(self.claim.token)
            }
        };

        let has_place = self.claim.waits && self.account.group.is_none();
        let is_needed = has_place || matches!(undo, Request::Refund(_));
        // If this is not stored, the waiter is forgotten soon after its turn, and unused units are
        // free at the end of their window.
        if is_needed
            && !self.worker.is_store_away()
            && let Err(error) = self.account.submit(undo).await
        {
            tracing::debug!(%error, limit = &*self.account.name, "failed to give up units");
        }
    }

    /// Asks until the units are granted, and returns the time of their entry. Returns `None` if the
    /// caller is gone or the worker stops.
    async fn wait(&mut self, reply: &mut Reply) -> Option<Result<u64, JobError>> {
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
                Ok(Answer::Wait { pause, .. }) => pause,
                Ok(Answer::HeldForLong) => return Some(Err(JobError::snooze(WHILE_LONG))),
                Ok(Answer::EmptyForLong) => return Some(Err(self.hold_limit().await)),
                Ok(Answer::OutOfBudget(pause)) => return Some(Err(JobError::snooze(pause))),
                Ok(Answer::OtherKind) => {
                    self.account.group = match (&self.account.group, group_of(&self.cx)) {
                        (Some(_), _) => None,
                        (None, Some(group)) => Some(group),
                        (None, None) => return Some(Err(self.account.error(Refusal::NoGroup))),
                    };
                    continue;
                }
                Ok(Answer::Refused(refusal)) => return Some(Err(self.account.error(refusal))),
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

    /// Keeps the backlog in its queues, and returns the error that snoozes this job.
    async fn hold_limit(&self) -> JobError {
        if let Err(error) = self.cx.hold_limit(&self.account.name, WHILE_LONG).await {
            tracing::debug!(%error, limit = &*self.account.name, "failed to hold a limit that is out of units");
        }
        JobError::snooze(WHILE_LONG)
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

fn group_of(cx: &JobContext) -> Option<Arc<str>> {
    Some(cx.envelope().group.as_ref()?.key.as_str().into())
}
