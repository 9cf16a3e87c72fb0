//! Lets a job start afresh, with another payload and no steps.
//!
//! The driver replaces the stored job, and that single call commits the restart. The new envelope
//! counts the restarts, and the count is part of the names of the job's records. So the former
//! steps are out of use at once, and the next run deletes them.

use std::time::Duration;

use bytes::Bytes;

use super::{
    Journal, Journals, tidy,
    work::{AFTER_ERROR, Work},
};
use crate::{
    context::JobContext,
    dead_letter::DeadReason,
    driver::LeaseOutcome,
    error::{Error, Result},
    job::{CODEC, FromType, Job, JobError, JobResult, check_job_name, to_own_json},
    step::{history, index::Index, restarts_in},
    store::Versioned,
    telemetry::JobOutcome,
    wait::{family, record::START},
    worker::{
        Decision, Shared,
        hooks::{BeforeRun, Check},
    },
};

impl JobContext {
    /// Lets the job start afresh with this payload. Return the result from the handler.
    ///
    /// In an [`OutputHandler`](crate::OutputHandler), whose result has another type, call
    /// [`restart`](Self::restart) instead.
    ///
    /// The job keeps its id, queue, keys, tags, options and progress, and its place in a batch or
    /// under a parent. It has no steps and all its attempts again, so it can live for ever.
    /// Messages that it has not received stay for it, and children that it has not waited for are
    /// cancelled. Hooks of the queue do not see the new payload, and layers see a snooze.
    ///
    /// ```
    /// # use {goqueue_core::{Job, JobContext, JobResult}, std::time::Duration};
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Subscription { month: u32 }
    /// # impl Job for Subscription { const NAME: &'static str = "subscription"; }
    /// # async fn bill(month: u32) -> JobResult { Ok(()) }
    /// async fn handle(job: Subscription, cx: JobContext) -> JobResult {
    ///     cx.step("bill", || bill(job.month)).await?;
    ///     cx.sleep("month", Duration::from_secs(30 * 86_400)).await?;
    ///     cx.restart_with(Subscription { month: job.month + 1 })
    /// }
    /// ```
    ///
    /// # Errors
    /// Always an error, which ends the run. It is permanent if the payload cannot be stored, in a
    /// bulk handler, and on an SQS FIFO queue.
    #[doc(alias("continue_as_new"))]
    pub fn restart_with(&self, job: impl Job) -> JobResult {
        self.restart(job)
    }

    /// Like [`restart_with`](Self::restart_with), with the result type of any handler, such as an
    /// [`OutputHandler`](crate::OutputHandler).
    ///
    /// # Errors
    /// Always, as for [`restart_with`](Self::restart_with).
    pub fn restart<T>(&self, job: impl Job) -> Result<T, JobError> {
        let body = self.restarted(job).map_err(JobError::permanent)?;
        Journal::of(self).lock().restart = Some(body);
        Err(JobError::snooze(Duration::ZERO))
    }

    /// Returns the stored form of this job with another payload.
    fn restarted<J: Job>(&self, job: J) -> Result<Bytes> {
        let queue = self.queue_handle();
        let can = queue.capabilities();
        // Only bulk handlers take over their timeout.
        if self.running().has_own_timeout() {
            return Err(queue.unsupported("restart_with in a bulk handler"));
        }
        if !can.release_without_attempt {
            return Err(queue.unsupported("restart_with on FIFO queues"));
        }

        let mut envelope = (**self.envelope()).clone();
        let names = [&[J::NAME], J::ALIASES, J::NAMES_OF_VARIANTS].concat();
        if !names.contains(&envelope.name.as_str()) {
            // A worker would ask the new type for the options that came from the former one.
            envelope.from_type = FromType::default();
        }

        envelope.name = job.name_of_variant().into();
        check_job_name(&envelope.name)?;
        envelope.payload = to_own_json(&job).map_err(|source| Error::Encode {
            name: envelope.name.clone(),
            source,
        })?;
        drop(job);

        // Wraps to 1, since 0 stands for a job that has never started afresh.
        envelope.restarts = envelope.restarts.checked_add(1).unwrap_or(1);

        // The new run must not take a signal for new that it has had in this one.
        let received = Journal::of(self).lock().received_signals().max();
        envelope.last_signal = envelope.last_signal.max(received);
        envelope.had_signals = Journal::of(self).lock().received.fingerprints();

        // `seal` adds `CODEC` again if it encodes the new payload.
        envelope.requires.retain(|word| word != CODEC);
        queue.codecs().seal(&mut envelope)?;
        let body = envelope.encode();
        if body.len() > can.max_payload {
            return Err(Error::PayloadTooLarge {
                name: envelope.name,
                driver: can.driver,
                size: body.len(),
                limit: can.max_payload,
            });
        }

        Ok(body)
    }
}

/// Returns whether the handler has returned the result of `restart_with`, or the run has turned out
/// to be of an outdated copy.
pub(super) fn applies(journal: &Journal, decision: &Decision) -> bool {
    let state = journal.lock();
    // A suspension is a snooze too, but then the handler has not returned the restart yet.
    let is_returned =
        state.suspension.is_none() && decision.outcome == JobOutcome::Snoozed(Duration::ZERO);
    state.is_outdated_copy || (state.restart.is_some() && is_returned)
}

/// Replaces the job whose handler has asked for that. After an error, the job runs again as it was,
/// and asks again.
pub(super) async fn finish(journal: &Journal, cx: &JobContext, decision: &mut Decision) {
    let body = {
        let state = journal.lock();
        state.restart.clone().filter(|_| !state.is_outdated_copy)
    };
    let Some(body) = body else {
        *decision = Decision::outdated_copy();
        return;
    };

    let queue = cx.queue_handle();
    let restart = queue.driver().restart(cx.running().lease(), body);
    match queue.within_deadline("restart a job", restart).await {
        Ok(LeaseOutcome::Done) if queue.optional_store().is_some() => {
            tidy::leave_all(journal, cx).await;
        }
        Ok(_) => {}
        Err(error @ Error::Unsupported { .. }) => {
            *decision = Decision::dead(DeadReason::Permanent, error.to_string());
        }
        Err(error) => {
            tracing::warn!(%error, job = %cx.id(), "failed to restart job; its handler runs again");
            *decision = Decision::snoozed(AFTER_ERROR);
        }
    }
}

/// Gives each job that has started afresh a journal, so that its former steps are deleted even if
/// it ends without using a step.
impl BeforeRun for Journals {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        if job.envelope().restarts > 0 && shared.queue.optional_store().is_some() {
            let mut state = Journal::of(job).lock();
            state.is_restarted = true;
            state.records.is_outdated = true;
        }
        None
    }
}

impl Work<'_> {
    /// Deletes the records from before the last restart, and takes them out of the index. That
    /// includes the history if it `is_former`.
    pub(super) async fn delete_former_steps(
        &self,
        index: &mut Versioned<Index>,
        is_former: bool,
    ) -> Result<()> {
        let restarts = self.cx.envelope().restarts;
        let is_former = |name: &String| {
            if name == history::NAME {
                is_former
            } else {
                restarts_in(name) < restarts
            }
        };
        let former = Vec::from_iter(index.value.names.extract_if(.., is_former));
        if former.is_empty() {
            return Ok(());
        }

        // The worker that has restarted the job may have been lost before it cancelled the former
        // children.
        if former.iter().any(|name| name.ends_with(START)) {
            family::cancel_former_children(self.cx.queue_handle(), self.cx.id(), restarts).await?;
        }

        let keys = Vec::from_iter(former.iter().map(|name| self.key(name)));
        self.store.forget_shared(keys).await?;

        let write = index.value.write(self.cx.id(), Some(&index.stored));
        let stored = write.record().cloned();
        // After a conflict, the next write of the index fails too, and the worker stores it after
        // the run.
        if let (Some(stored), [true]) = (stored, &*self.store.write_shared(vec![write]).await?) {
            index.stored = stored;
        }

        Ok(())
    }
}
