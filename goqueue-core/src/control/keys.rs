//! Ends a job that is cancelled by name, when a new job needs its unique key.
//!
//! Such a job stays in its queue until a worker removes it. A single enqueue checks for it only when it meets a duplicate. Many
//! jobs are checked before they are stored, since a job that is stored later would lose its place among those with its ordering key.
//!
//! Taking only the key away would not do: a worker that has not read the cancellation yet could start the job beside the new one.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::{Cancellations, cancellations_key, is_requeued};
use crate::{
    concurrent,
    driver::{Feature, JobInfo, JobState, NewJob, PushOutcome, Removal},
    ending::{Cause, Ties},
    error::Result,
    job::QueueName,
    queue::Queue,
    sorted::set_of,
};

/// How long an enqueue waits for the list of cancellations. Jobs are also enqueued while the state store is away.
const PATIENCE: Duration = Duration::from_secs(1);
/// For how many milliseconds after a cancellation by name keys are checked. Workers have removed the jobs long before.
const RECENT: u64 = 3_600_000;
/// The number of keys that are checked at the same time.
const AT_ONCE: usize = 16;
/// How long an enqueue waits for a worker to drop a cancelled job, and the pause between two checks.
const STOPPING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

impl Queue {
    /// Stores jobs as [`Driver::push`](crate::driver::Driver::push) does. None is a duplicate of a job that is cancelled by name.
    pub(crate) async fn push_past_cancelled(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let with_keys = || jobs.iter().filter(|job| job.unique.is_some());
        for queue in set_of(with_keys().map(|job| &job.queue)) {
            if let Some(list) = self.recent_names(queue).await {
                let own = with_keys().filter(|job| job.queue == *queue);
                let keys = set_of(own.filter_map(key_of));
                self.end_holders(&list, queue, Vec::from_iter(keys)).await?;
            }
        }
        self.driver().push(jobs).await
    }

    /// Like [`push_past_cancelled`](Self::push_past_cancelled), for one job.
    pub(crate) async fn push_one_past_cancelled(&self, job: NewJob) -> Result<PushOutcome> {
        let outcome = self.driver().push_one(job.clone()).await?;
        if matches!(outcome, PushOutcome::Duplicate(holder) if holder != job.id)
            && let Some(list) = self.recent_names(&job.queue).await
        {
            let keys = Vec::from_iter(key_of(&job));
            self.end_holders(&list, &job.queue, keys).await?;
            return self.driver().push_one(job).await;
        }
        Ok(outcome)
    }

    /// Returns the cancellations of a queue if one by name is recent, they can be read, and the backend can find the holder of a key.
    async fn recent_names(&self, queue: &QueueName) -> Option<Cancellations> {
        let can_find = self.can_look_up() && self.driver().routing_for(Feature::Replace).is_some();
        let store = self.optional_store().filter(|_| can_find)?;
        let list = timeout(PATIENCE, store.get(&cancellations_key(queue))).await;
        let list: Cancellations = list.ok()?.ok()??;
        (list.last_name_at()? + RECENT > self.now_millis()).then_some(list)
    }

    /// Removes the holders of these keys that are cancelled by name. Waits a while for those that a worker has.
    fn end_holders<'a>(
        &'a self,
        list: &'a Cancellations,
        queue: &'a QueueName,
        mut keys: Vec<&'a str>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let until = Instant::now() + STOPPING.min(self.config().enqueue_timeout / 2);
            loop {
                let mut lookups = Vec::new();
                for key in &keys {
                    lookups.push(self.cancelled_holder(list, queue, key));
                }
                let holders = concurrent::try_buffered(AT_ONCE, lookups).await?;
                let (mut taken, mut waiting) = (Vec::new(), Vec::new());
                for (key, holder) in keys.into_iter().zip(holders) {
                    let Some(holder) = holder else { continue };
                    taken.push(key);
                    if holder.state != JobState::Running {
                        waiting.push(Ties::of_listed(&holder));
                    }
                }
                let mut removals = self.end_jobs(queue, waiting, Cause::ByName).await?;
                removals.retain(|removal| matches!(removal, Removal::Removed(_)));
                if removals.len() == taken.len() || Instant::now() >= until {
                    return Ok(());
                }
                keys = taken;
                sleep(PAUSE).await;
            }
        })
    }

    /// Returns the job that has a key, if it is cancelled by name.
    async fn cancelled_holder(
        &self,
        list: &Cancellations,
        queue: &QueueName,
        key: &str,
    ) -> Result<Option<JobInfo>> {
        let routing = self.driver().routing();
        let routing = routing.ok_or_else(|| self.unsupported("unique_key"))?;
        let Some(id) = routing.key_holder(queue, key).await? else {
            return Ok(None);
        };
        let holder = self.look_up(queue, id).await?;
        let is_cancelled = match holder.as_ref().and_then(|job| list.by_name_in(&job.body)) {
            Some(at) if list.has_requeued => !is_requeued(self.store("cancel")?, id, at).await?,
            at => at.is_some(),
        };
        Ok(holder.filter(|_| is_cancelled))
    }
}

fn key_of(job: &NewJob) -> Option<&str> {
    Some(&job.unique.as_ref()?.key)
}
