//! Stores the value that a handler returns as the output of its job.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use serde::Serialize;

use super::{Outcome, Tracked, outcome_key};
use crate::{
    codec::StoredValue,
    context::{Attachment, JobContext},
    driver::RecordWrite,
    job::{HasOutput, JobError, JobResult, OutputHandler, into_job_error},
    registry::Handled,
    telemetry::JobOutcome,
    worker::{Run, Shared, WorkerBuilder, hooks::AtEnd},
};

/// For how long an untracked job keeps its output.
const UNTRACKED: Duration = Duration::from_secs(600);

impl JobContext {
    fn return_output(&self, output: &impl Serialize) -> JobResult {
        self.output(output)?;

        let job = self.envelope();
        if job.tracked_for.is_none() && job.batch.is_none() && job.parent.is_none() {
            self.keep_for_a_while(output);
        }
        Ok(())
    }

    /// Keeps the outcome of a job whose output only `result` can read. Without an outcome, `result`
    /// cannot tell the job from one that is still in an outbox, and fails only after its whole wait.
    fn keep_for_a_while(&self, output: &impl Serialize) {
        let codecs = self.queue_handle().codecs();
        let Ok(output) = StoredValue::new(codecs, "output", output) else {
            return;
        };

        let name = self.running().lease().queue.clone();
        let tracked = Tracked::new(
            self.name(),
            self.tags(),
            name,
            UNTRACKED,
            Arc::default(),
            codecs.clone(),
        );
        tracked.output(output);

        let returned = self.running().attachments.get_or_default::<Returned>();
        *returned.0.lock() = Some(tracked.end(self.id(), Outcome::Done));
    }
}

/// The outcome that an untracked job gets if it succeeds. A layer may still fail it.
#[derive(Debug, Default)]
struct Returned(Mutex<Option<RecordWrite>>);

impl Attachment for Returned {}

/// Stores the outputs of untracked jobs. They have not asked for this, so they neither wait for the
/// write nor fail with it.
pub(crate) struct ReturnedOutputs;

impl AtEnd for ReturnedOutputs {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let returned = |run: &Run| {
            let returned = run.running.attachments.get::<Returned>()?;
            (run.decision.outcome == JobOutcome::Succeeded).then_some(())?;
            Some((run.running.lease().id, returned.0.lock().take()?))
        };
        // No call may contain a key twice.
        let writes = BTreeMap::from_iter(runs.iter().filter_map(returned));
        if writes.is_empty() || shared.is_store_away() {
            return;
        }

        let queue = shared.queue.clone();
        let (ids, writes): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
        let task = async move {
            let Some(store) = queue.optional_store() else {
                return;
            };
            match store.write_shared(writes).await {
                Ok(_) => ids
                    .into_iter()
                    .for_each(|id| queue.announce(&outcome_key(id))),
                Err(error) => tracing::debug!(%error, "failed to keep outputs"),
            }
        };
        shared.tasks.spawn(task.boxed());
    }
}

/// Runs an [`OutputHandler`], and stores its value. This is the [`Handler`](crate::Handler) that
/// the derive macro generates.
pub fn run_with_output<J: OutputHandler>(job: J, cx: JobContext) -> BoxFuture<'static, JobResult> {
    Box::pin(async move {
        let output = job.run(cx.clone()).await?;
        cx.return_output(&output)
    })
}

impl WorkerBuilder {
    /// Like [`handle`](Self::handle), with a function that returns the [output](HasOutput) of the
    /// job.
    ///
    /// ```
    /// # use goqueue_core::{HasOutput, Job, JobError, Queue, Worker};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct CountWords { text: String }
    /// # impl Job for CountWords { const NAME: &'static str = "count"; }
    /// # impl HasOutput for CountWords { type Output = usize; }
    /// # fn example(queue: Queue) {
    /// let worker = Worker::builder(&queue).handle_with_output(|job: CountWords, _cx| async move {
    ///     Ok::<_, JobError>(job.text.split_whitespace().count())
    /// });
    /// # }
    /// ```
    pub fn handle_with_output<T: HasOutput, E, F>(
        self,
        function: impl FnOnce(T, JobContext) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        E: Into<JobError> + 'static,
        F: Future<Output = Result<T::Output, E>> + Send,
    {
        self.with_handler(Handled::by(move |job: T, cx: JobContext| async move {
            let output = function(job, cx.clone()).await.map_err(into_job_error)?;
            cx.return_output(&output)
        }))
    }
}
