//! Lets running jobs store their successors in a backend that is full.
//!
//! A job that cannot store its successor fails, and stays. So a backlog of such jobs would never
//! drain. Each process may therefore store a few megabytes more than its workers take out. Other
//! producers are refused.
//!
//! A *successor* is a job that a running job enqueues. The bytes that are stored beyond the
//! backend's limit are the *debt*, which `Overdraft` counts.

use std::{collections::BTreeSet, iter, sync::Arc};

use super::{JobScope, Queue};
use crate::{
    dispatch::Overdraft,
    driver::{NewJob, Position, PushOutcome},
    error::{Error, Result},
    job::QueueName,
};

impl Queue {
    /// Returns the handle for the contexts of jobs. It also works in the tasks that they spawn.
    pub(crate) fn for_jobs(&self) -> Self {
        self.changed(|inner| inner.is_for_jobs = true)
    }

    pub(super) fn is_in_job(&self) -> bool {
        self.0.is_for_jobs || JobScope::is_entered()
    }

    pub(crate) fn overdraft(&self) -> &Overdraft {
        &self.driver().dispatcher().overdraft
    }

    /// Fails if the backend is too full for a new batch or workflow, whose records have `size`
    /// bytes.
    pub(crate) async fn admit_batch(
        &self,
        queues: &[QueueName],
        size: impl FnOnce() -> usize,
    ) -> Result<()> {
        match self.check_room(queues).await {
            Err(error) if error.is_backend_full() && self.is_in_job() => {
                self.overdraft()
                    .borrow(size(), JobScope::credit())
                    .ok_or(error)?;
                JobScope::note_overdraft();
                Ok(())
            }
            room => room,
        }
    }

    /// Stores the successors that the backend has refused because it is full, and corrects the
    /// result of their push.
    pub(super) async fn with_overdraft(
        &self,
        jobs: Vec<NewJob>,
        pushed: Result<Vec<PushOutcome>>,
    ) -> Result<Vec<PushOutcome>> {
        let is_refused = |outcome: &PushOutcome| match outcome {
            PushOutcome::Refused(error) => error.is_backend_full(),
            PushOutcome::Stored | PushOutcome::Duplicate(_) => false,
        };

        let mut outcomes = match pushed {
            Err(error) if error.is_backend_full() => {
                return Box::pin(self.overdraw(jobs)).await.unwrap_or(Err(error));
            }
            pushed => pushed?,
        };

        if !outcomes.iter().any(is_refused) {
            self.note_room(&jobs, &outcomes);
            return Ok(outcomes);
        }

        let (refused, jobs): (Vec<_>, Vec<_>) = iter::zip(&mut outcomes, jobs)
            .filter(|(outcome, _)| is_refused(outcome))
            .unzip();
        match Box::pin(self.overdraw(jobs)).await {
            Some(Ok(stored)) => iter::zip(refused, stored).for_each(|(old, new)| *old = new),
            // The outcomes of the other jobs still count.
            Some(Err(error)) => {
                let error = Arc::new(error);
                for outcome in refused {
                    *outcome = PushOutcome::Refused(Error::Batch(Arc::clone(&error)));
                }
            }
            None => {}
        }

        Ok(outcomes)
    }

    /// Cancels the debt if a push shows that the backend has room again. Otherwise only a worker
    /// repays it, and this process may have none.
    fn note_room(&self, jobs: &[NewJob], outcomes: &[PushOutcome]) {
        // A full backend stores promised jobs too.
        let shows_room = |(job, outcome): (&NewJob, &PushOutcome)| {
            matches!(outcome, PushOutcome::Stored) && !job.is_promised()
        };
        if self.overdraft().has_debt() && iter::zip(jobs, outcomes).any(shows_room) {
            self.overdraft().repay(usize::MAX);
        }
    }

    /// Stores jobs beyond the backend's limit. Returns `None` if that would pass the bound.
    async fn overdraw(&self, jobs: Vec<NewJob>) -> Option<Result<Vec<PushOutcome>>> {
        let sizes = Vec::from_iter(jobs.iter().map(|job| job.body.len()));

        let debt = self
            .overdraft()
            .borrow(sizes.iter().sum(), JobScope::credit());
        // The workers of another process may have run the earlier successors.
        if debt.is_none() && !self.are_queues_short(&jobs).await {
            return None;
        }

        JobScope::note_overdraft();
        let Some(debt) = debt else {
            return Some(self.driver().push_past_limit(jobs, Position::Back).await);
        };

        // Successors repay the debt when they end. Behind a long backlog that would be too late:
        // all jobs before them would reach the bound, and fail.
        let position = if debt > Overdraft::LIMIT / 2 {
            Position::Front
        } else {
            Position::Back
        };
        let pushed = self.driver().push_past_limit(jobs, position).await;

        for (outcome, size) in iter::zip(pushed.iter().flatten(), sizes) {
            if !matches!(outcome, PushOutcome::Stored) {
                self.overdraft().repay(size);
            }
        }

        Some(pushed)
    }

    /// Returns whether each queue of these jobs holds fewer bytes than the overdraft's limit. The
    /// largest new job serves as the estimate for the size of the stored ones.
    async fn are_queues_short(&self, jobs: &[NewJob]) -> bool {
        let Some(inspect) = self.driver().inspect() else {
            return false;
        };
        let largest = jobs.iter().map(|job| job.body.len()).max().unwrap_or(0);

        for queue in BTreeSet::from_iter(jobs.iter().map(|job| &job.queue)) {
            let Ok(stats) = inspect.stats(queue).await else {
                return false;
            };

            let held = stats.ready + stats.scheduled + stats.running + stats.dead;
            if held.saturating_mul(largest as u64) >= Overdraft::LIMIT as u64 {
                return false;
            }
        }

        true
    }
}
