//! The units of a limit, such as tokens, which handlers spend and correct.
//!
//! A caller waits in its slot, so the backlog stays in its queue with its priorities and groups.
//! The concurrency of the limit bounds the number of waiters. A job whose wait would be long is
//! snoozed instead, and its limit or its group is held, so that the backlog does not follow it.
//!
//! `waiter.rs` makes the calls for each caller. `record.rs` decides whose turn it is, and
//! `account.rs` calls the store. `tally.rs` counts what a snooze would repeat.
//! The units of single groups are in `../budget/`.

pub(super) mod account;
pub(super) mod record;
mod tally;
mod waiter;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::join_all};
use tokio::{
    sync::oneshot,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use self::{
    account::{Account, Claim, Request},
    tally::Tally,
    waiter::Waiter,
};
use crate::{
    config::limit::LONGEST_WINDOW,
    context::JobContext,
    job::JobError,
    retry::TransientBackoff,
    system::random_number,
    window::Refund,
    worker::{Shared, StopReason},
};

/// Larger amounts count as this much, which is at least any quota. So no sum overflows.
const MOST_UNITS: u64 = u32::MAX as u64;
/// How long `correct` awaits its write, which then goes on in the background.
const CORRECTED_WITHIN: Duration = Duration::from_millis(250);

/// Units that a handler has [spent](JobContext::spend). They stay spent if this is dropped.
#[derive(Debug)]
pub struct Spent {
    cx: JobContext,
    estimate: u64,
    grants: Vec<Grant>,
}

/// The estimate in one limit.
#[derive(Debug)]
struct Grant {
    account: Account,
    /// The time of its entry in the record, for a refund.
    until: u64,
}

/// The units that a call has got from its first limits. Gives them back unless it gets them from all.
struct Unfinished(Option<Spent>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(spent) = self.0.take() {
            spent.begin_corrections(0);
        }
    }
}

impl JobContext {
    /// Waits until a limit has this many [`units`](super::Limit::units) free, and spends them. Call it
    /// before each request to an API that counts tokens or points, with an estimate of the cost. If the
    /// limit has a [`budget`](super::Limit::budget), it spends from that of the job's group.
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
    /// Callers on all workers are served in the order of their arrival. They wait in their slots for
    /// up to about five minutes, also while the limit is [held](Self::hold_limit), and longer while the
    /// state store is unreachable. That time does not count towards the timeout of the job or of a
    /// step. For a longer wait, and for any wait for a budget, the job is snoozed. Its handler then
    /// runs again from the start, so put each request into a [step](Self::step), together with this
    /// call.
    ///
    /// A call for more than all `units` waits for an empty window, and logs a warning.
    ///
    /// In the drain of a `TestQueue`, the job is snoozed until its turn, so that the test can move
    /// the clock. A run that has spent units since its last step waits in real time instead.
    ///
    /// # Errors
    /// Return the error from the handler. If the job is snoozed or the worker shuts down, it puts the
    /// job back without spending an attempt. The wait also ends with an error if the run is
    /// [cancelled](Self::cancelled). These errors are retried, since an operator may cure them:
    ///
    /// - There is no such limit, or it has neither `units` nor a `budget`.
    /// - The limit has a budget, and the job has no group.
    /// - The job would be snoozed, and needs more than the whole budget or quota in concurrent calls, or
    ///   since its last step. It could never finish.
    pub async fn spend(&self, limit: &str, units: u64) -> Result<Spent, JobError> {
        self.spend_all(&[limit], units).await
    }

    /// Like [`spend`](Self::spend), from each of these limits in turn. If one refuses, the earlier ones
    /// get their units back. Budgets come last, so a job that is killed while it waits for the provider
    /// costs its tenant nothing.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobResult};
    /// # async fn example(cx: JobContext) -> JobResult {
    /// let spent = cx.spend_all(&["tenant", "llm"], 1_200).await?;
    /// spent.correct(420).await; // in both limits
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`spend`](Self::spend).
    pub async fn spend_all(&self, limits: &[&str], units: u64) -> Result<Spent, JobError> {
        let estimate = units.min(MOST_UNITS);
        let new = || Spent {
            cx: self.clone(),
            estimate,
            grants: Vec::new(),
        };

        let mut limits = limits.to_vec();
        limits.sort_by_key(|limit| self.budgets().iter().any(|budget| budget == limit));

        let tally = Tally::of(self);
        let _asking = tally.ask(&limits, estimate);

        let mut unfinished = Unfinished(None);
        for limit in &limits {
            let grant = self.wait_for_units(limit, estimate).await?;
            unfinished.0.get_or_insert_with(new).grants.push(grant);
        }

        let spent = unfinished.0.take().unwrap_or_else(new);
        self.running().note_sign_of_life();
        tally.add_spent(&limits, estimate);
        Ok(spent)
    }

    async fn wait_for_units(&self, limit: &str, units: u64) -> Result<Grant, JobError> {
        let Some(worker) = Shared::of(self) else {
            return Err("cannot spend units: the worker of this job has ended".into());
        };

        // A test moves the clock between its drains, so the job is snoozed. But a run that has spent
        // units since its last step would spend them again, and might never get to this call.
        let tally = Tally::of(self);
        let is_test = worker.settings.skips_time() || worker.settings.leaves_groups();
        let claim = Claim {
            token: random_number() as u32,
            units,
            needs: tally.needs(limit),
            waits: !is_test || tally.has_spent(),
        };

        let (reply, answer) = oneshot::channel();
        let waiter = Waiter::new(self, &worker, limit, claim);
        worker.tasks.spawn(waiter.serve(reply).boxed());

        tokio::select! {
            biased;
            answer = answer => answer.map_err(|_| self.stopped_waiting(limit))?,
            () = self.cancelled() => Err(self.stopped_waiting(limit)),
        }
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

impl Spent {
    /// Replaces the estimate with the real cost. If that is lower, the difference is free again. If
    /// it is higher, the excess counts from now on and delays later callers.
    ///
    /// It never waits for units and never fails. If the state store is slow or unreachable, the
    /// write goes on in the background.
    pub async fn correct(self, units: u64) {
        let units = units.min(MOST_UNITS);
        for grant in &self.grants {
            Tally::of(&self.cx).correct(&grant.account.name, self.estimate, units);
        }

        let writes = self.begin_corrections(units);
        if !writes.is_empty() {
            let _excused = self.cx.running().excuse_time();
            let _ = timeout(CORRECTED_WITHIN, join_all(writes)).await;
        }
    }

    fn begin_corrections(&self, units: u64) -> Vec<JoinHandle<()>> {
        let Some(worker) = Shared::of(&self.cx) else {
            return Vec::new();
        };

        let mut writes = Vec::new();
        for Grant { account, until } in &self.grants {
            let request = match self.estimate.checked_sub(units) {
                Some(0) => continue,
                Some(unused) => Request::Refund(Arc::new(Refund::new(unused, *until))),
                None => Request::Excess(units - self.estimate),
            };
            let write = store_correction(Arc::clone(&worker), account.clone(), request);
            writes.push(worker.tasks.spawn(write.boxed()));
        }
        writes
    }
}

/// Repeats a correction until it is stored, or the units no longer count.
async fn store_correction(worker: Arc<Shared>, account: Account, request: Request) {
    let began = Instant::now();
    let mut backoff = TransientBackoff::new();

    while let Err(error) = account.submit(request.clone()).await {
        tracing::debug!(%error, limit = &*account.name, "failed to correct spent units");
        if !error.is_transient() || began.elapsed() > LONGEST_WINDOW {
            return;
        }

        let pause = worker.stop.run_until_cancelled(sleep(backoff.next_pause()));
        if pause.await.is_none() {
            return;
        }
    }
}
