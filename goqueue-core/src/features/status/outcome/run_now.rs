//! Running jobs before their time.

use crate::{
    error::Result,
    job::{JobId, QueueName},
    journal::is_pausing,
    outcome::JobRef,
    queue::Queue,
};

impl Queue {
    /// Makes jobs due now that wait for their time or for a retry, and returns their number.
    /// Ignores jobs that are ready, running or gone.
    ///
    /// To choose the jobs by tag, name or error, use
    /// [`jobs().run_now()`](crate::select::JobSelection::run_now).
    ///
    /// A job keeps its attempts. It still waits for the jobs that are ready, for earlier ones with
    /// its ordering key, and while its queue is paused. The delay between two attempts of a
    /// [step](crate::JobContext::step_with) ends too, but the handler's own [waits](crate::wait)
    /// keep their deadlines.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`](crate::Error::Unsupported) on SQS, or the
    /// error of the backend. Some of the jobs may be due after an error.
    #[doc(alias("promote"))]
    pub async fn run_now(&self, queue: &str, ids: &[JobId]) -> Result<u64> {
        self.inspect()?.run_now(&QueueName::new(queue)?, ids).await
    }
}

impl JobRef {
    /// Makes the job due now, as [`Queue::run_now`] does, also in a queue to which it has moved.
    /// Returns false if it is ready, running or gone.
    ///
    /// # Errors
    /// As for [`Queue::run_now`].
    pub async fn run_now(&self) -> Result<bool> {
        let queue = &self.queue;
        let ids = [self.id()];

        let run = async {
            if queue.run_now(&self.name, &ids).await? > 0 {
                return Ok(true);
            }

            for target in queue.move_targets(&[QueueName::new(&self.name)?]).await? {
                if queue.run_now(target.as_str(), &ids).await? > 0 {
                    return Ok(true);
                }
            }
            Ok(false)
        };

        queue.within_deadline("run a job now", run).await
    }

    /// Brings the retry of a failed job forward, because a later job waits for it.
    ///
    /// The pause between two attempts of a step stays. Otherwise the step would spend its attempts
    /// early, and the handler would take its fallback in an outage that they were meant to outlast.
    pub(crate) async fn retry_early(&self) -> Result<()> {
        if let Some(store) = self.queue.optional_store()
            && is_pausing(store, self.id()).await?
        {
            return Ok(());
        }
        self.run_now().await.map(drop)
    }
}
