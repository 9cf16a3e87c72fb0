//! Frees the unique key of a job that is cancelled by name, when a new job needs it.
//!
//! Such a job stays in its queue until a worker removes it. A single enqueue checks for it only when it meets a duplicate. Many
//! jobs are checked before they are stored, since a job that is stored later would lose its place among those with its ordering key.

use std::time::Duration;

use tokio::time::timeout;

use super::{Cancellations, cancellations_key, is_requeued};
use crate::{
    concurrent,
    driver::{Feature, JobState, NewJob, PushOutcome},
    error::Result,
    job::{Envelope, JobId, QueueName},
    queue::Queue,
    sorted::set_of,
};

/// How long an enqueue waits for the list of cancellations. Jobs are also enqueued while the state store is away.
const PATIENCE: Duration = Duration::from_secs(1);
/// For how many milliseconds after a cancellation by name keys are checked. Workers have removed the jobs long before.
const RECENT: u64 = 3_600_000;
/// The number of keys that are checked at the same time.
const AT_ONCE: usize = 16;

impl Queue {
    /// Stores jobs as [`Driver::push`](crate::driver::Driver::push) does. None is a duplicate of a job that is cancelled by name.
    pub(crate) async fn push_past_cancelled(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let with_keys = || jobs.iter().filter(|job| job.unique.is_some());
        for queue in set_of(with_keys().map(|job| &job.queue)) {
            if let Some(list) = self.recent_names(queue).await {
                let own = with_keys().filter(|job| job.queue == *queue);
                let checks = Vec::from_iter(own.map(|job| self.free_key_for(&list, job)));
                concurrent::try_buffered(AT_ONCE, checks).await?;
            }
        }
        self.driver().push(jobs).await
    }

    /// Like [`push_past_cancelled`](Self::push_past_cancelled), for one job.
    pub(crate) async fn push_one_past_cancelled(&self, job: NewJob) -> Result<PushOutcome> {
        let outcome = self.driver().push_one(job.clone()).await?;
        if matches!(outcome, PushOutcome::Duplicate(holder) if holder != job.id)
            && let Some(list) = self.recent_names(&job.queue).await
            && self.free_key_for(&list, &job).await?
        {
            return self.driver().push_one(job).await;
        }
        Ok(outcome)
    }

    /// Returns the cancellations of a queue if one by name is recent, they can be read, and the backend can free keys.
    async fn recent_names(&self, queue: &QueueName) -> Option<Cancellations> {
        let can_free = self.can_look_up() && self.driver().routing_for(Feature::Replace).is_some();
        let store = self.optional_store().filter(|_| can_free)?;
        let list = timeout(PATIENCE, store.get(&cancellations_key(queue))).await;
        let list: Cancellations = list.ok()?.ok()??;
        (list.last_name_at()? + RECENT > self.now_millis()).then_some(list)
    }

    /// Takes the key of `job` from a holder that is cancelled by name. Returns whether the key is free.
    async fn free_key_for(&self, list: &Cancellations, job: &NewJob) -> Result<bool> {
        let (Some(routing), Some(unique)) = (self.driver().routing(), &job.unique) else {
            return Ok(false);
        };
        let Some(holder) = routing.key_holder(&job.queue, &unique.key).await? else {
            return Ok(true);
        };
        let is_cancelled = self.waits_cancelled(list, &job.queue, holder).await?;
        if is_cancelled {
            routing.free_key(&job.queue, &unique.key, holder).await?;
        }
        Ok(is_cancelled)
    }

    /// A job keeps its key while it runs, and for the time of `unique_for`, as it does when it is cancelled by its id.
    async fn waits_cancelled(
        &self,
        list: &Cancellations,
        queue: &QueueName,
        id: JobId,
    ) -> Result<bool> {
        let cancelled_at = (self.look_up(queue, id).await?)
            .filter(|found| found.state != JobState::Running)
            .and_then(|found| Envelope::decode(&found.body).ok())
            .filter(|stored| stored.unique_for.is_none())
            .and_then(|stored| list.by_name(&stored));
        match cancelled_at {
            Some(at) if list.has_requeued => Ok(!is_requeued(self.store("cancel")?, id, at).await?),
            at => Ok(at.is_some()),
        }
    }
}
