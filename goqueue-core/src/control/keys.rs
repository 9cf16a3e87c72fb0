//! Frees the unique key of a job that is cancelled by name, when a new job needs it.
//!
//! Such a job stays in its queue until a worker removes it. Only an enqueue that meets a duplicate pays for this check.

use std::time::Duration;

use tokio::time::timeout;

use super::{Cancellations, cancellations_key, is_requeued};
use crate::{
    driver::{Feature, JobState, NewJob, PushOutcome},
    error::Result,
    job::{Envelope, JobId, QueueName},
    queue::Queue,
};

/// How long an enqueue waits for the list of cancellations. Jobs are also enqueued while the state store is away.
const PATIENCE: Duration = Duration::from_secs(1);

impl Queue {
    /// Stores jobs as [`Driver::push`](crate::driver::Driver::push) does. None is a duplicate of a job that is cancelled by name.
    pub(crate) async fn push_past_cancelled(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let with_keys = jobs.iter().enumerate();
        let with_keys = with_keys.filter(|(_, job)| job.unique.is_some());
        let with_keys = Vec::from_iter(with_keys.map(|(at, job)| (at, job.clone())));
        let mut outcomes = self.driver().push(jobs).await?;
        let mut list: Option<(QueueName, Cancellations)> = None;
        let mut freed = Vec::new();
        for (at, job) in with_keys {
            let Some(&PushOutcome::Duplicate(holder)) = outcomes.get(at) else {
                continue;
            };
            if list.as_ref().is_none_or(|(queue, _)| *queue != job.queue) {
                list = Some((job.queue.clone(), self.cancelled_names(&job.queue).await));
            }
            if let Some((_, list)) = &list
                && self.free_if_cancelled(list, &job, holder).await?
            {
                freed.push((at, job));
            }
        }
        if !freed.is_empty() {
            let (places, jobs): (Vec<_>, Vec<_>) = freed.into_iter().unzip();
            for (at, outcome) in places.into_iter().zip(self.driver().push(jobs).await?) {
                outcomes[at] = outcome;
            }
        }
        Ok(outcomes)
    }

    /// Like [`push_past_cancelled`](Self::push_past_cancelled), for one job.
    pub(crate) async fn push_one_past_cancelled(&self, job: NewJob) -> Result<PushOutcome> {
        let outcome = self.driver().push_one(job.clone()).await?;
        if let PushOutcome::Duplicate(holder) = outcome {
            let list = self.cancelled_names(&job.queue).await;
            if self.free_if_cancelled(&list, &job, holder).await? {
                return self.driver().push_one(job).await;
            }
        }
        Ok(outcome)
    }

    /// Returns an empty list if it cannot be read, or the backend cannot free keys.
    async fn cancelled_names(&self, queue: &QueueName) -> Cancellations {
        let can_free = self.can_look_up() && self.driver().routing_for(Feature::Replace).is_some();
        let Some(store) = self.optional_store().filter(|_| can_free) else {
            return Cancellations::default();
        };
        let list = timeout(PATIENCE, store.get(&cancellations_key(queue))).await;
        list.ok().and_then(Result::ok).flatten().unwrap_or_default()
    }

    /// Returns whether `job` may be stored now.
    async fn free_if_cancelled(
        &self,
        list: &Cancellations,
        job: &NewJob,
        holder: JobId,
    ) -> Result<bool> {
        let routing = self.driver().routing().filter(|_| list.has_names());
        let (Some(routing), Some(unique)) = (routing, &job.unique) else {
            return Ok(false);
        };
        let Some(found) = self.look_up(&job.queue, holder).await? else {
            // A worker may have removed it just now.
            return Ok(true);
        };
        // A job keeps its key while it runs, and for the time of `unique_for`, also if it is cancelled by its id.
        let cancelled_at = (Envelope::decode(&found.body).ok())
            .filter(|stored| found.state != JobState::Running && stored.unique_for.is_none())
            .and_then(|stored| list.by_name(&stored));
        let Some(at) = cancelled_at.filter(|_| holder != job.id) else {
            return Ok(false);
        };
        if list.has_requeued && is_requeued(self.store("cancel")?, holder, at).await? {
            return Ok(false);
        }
        routing.free_key(&job.queue, &unique.key, holder).await?;
        Ok(true)
    }
}
