//! What a running job can ask about its workflow.

use std::sync::Arc;

use futures_util::{
    StreamExt, TryFutureExt, TryStreamExt,
    future::try_join,
    stream::{self, BoxStream},
};
use serde::de::DeserializeOwned;

use super::Workflow;
use crate::{
    batch::records::{
        head::{CALLBACKS, Kind},
        ledger::{CHUNK, Ledger},
        marks::Mark,
    },
    codec::StoredValue,
    context::JobContext,
    job::{JobError, membership::Role},
    queue::DIED_IN,
    telemetry::warn_once,
};

impl JobContext {
    /// Returns the workflow of this job or callback, or of the job that has fanned out into this
    /// member's batch.
    ///
    /// # Errors
    /// A permanent error if there is none.
    pub fn workflow(&self) -> Result<Workflow, JobError> {
        Ok(self
            .queue_handle()
            .workflow_by_id(self.workflow_ledger()?.id))
    }

    /// Returns the [output](crate::OutputHandler) of an earlier job of the workflow. That is `null`
    /// if it has none or has not succeeded, so ask for an `Option` after `after_end`. A job that
    /// has fanned out has its output even if its batch has failed.
    ///
    /// Prefer a field of type [`Input`](super::Input), whose type and wait the compiler checks.
    ///
    /// This job has to wait for the named job, directly or through others. Otherwise the call logs a
    /// warning, and fails unless the named job happens to have succeeded.
    ///
    /// # Errors
    /// An error that is retried if the named job has not succeeded, or the store fails. A permanent
    /// error if there is no such job, or its output is not a `T`.
    pub async fn output_of<T: DeserializeOwned>(&self, name: &str) -> Result<T, JobError> {
        let ledger = self.ledger_of_outputs()?;
        let at = self.position_to_read(&ledger, name).await?;

        // A run that was lost before its end counted may have left an output.
        let own = self.running().member();
        let mut has_succeeded =
            own.is_some_and(|own| own.head.dependents.get(at) == Mark::Succeeded);
        if !has_succeeded && let Some(head) = ledger.head().await? {
            has_succeeded =
                ledger.mark_of_job(&head, Role::Dependent(at)).await? == Mark::Succeeded;
        }

        let output = ledger
            .store()?
            .get::<StoredValue>(&ledger.output_key(at))
            .await?;
        match output.filter(|_| has_succeeded) {
            Some(output) => output.decode(ledger.queue.codecs(), &format!("output of `{name}`")),
            None => serde_json::from_str("null").map_err(|_| {
                JobError::permanent(format!(
                    "job `{name}` has no output: it has not succeeded, has returned no value, or was erased"
                ))
            }),
        }
    }

    /// Returns the outputs of the jobs into which an earlier job of the workflow has fanned out, in
    /// the order in which they were added. Skips jobs that have not succeeded. A job that has set
    /// no output yields `null`. The stream reads about a hundred outputs at a time.
    ///
    /// Prefer a field of type [`Inputs`](super::Inputs), which also lets this job wait for them.
    ///
    /// # Errors
    /// As for [`output_of`](Self::output_of), as items of the stream. Also a permanent error if the
    /// outputs would be wrong: the job is a packed batch, has added other parts in an earlier attempt
    /// [outside of steps](crate::batch::CurrentBatch::enqueue), or a part has not run because of its
    /// `unique_for`.
    pub fn outputs_of<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &str,
    ) -> BoxStream<'static, Result<T, JobError>> {
        let cx = self.clone();
        let ledger = self.ledger_of_outputs();
        let name = name.to_owned();

        let outputs = async move {
            let ledger = ledger?;
            let at = cx.position_to_read(&ledger, &name).await?;
            let refused = |why: &str| {
                let error = format!("cannot read the outputs of `{name}`: {why}");
                Err(JobError::permanent(error))
            };
            if ledger.graph().await?.0[at - CALLBACKS].is_packed {
                return refused(
                    "it is a packed batch or workflow; add its jobs as the parts of a fan-out instead",
                );
            }

            let fan = Arc::new(ledger.fan(at));
            let (workflow, own) = try_join(ledger.head(), fan.head()).await?;
            let own = own.filter(|own| workflow.is_some_and(|workflow| workflow.has_fan(own)));
            let head = own.unwrap_or_default();
            if let Some(why) = fan.flaw_of_outputs(&head).await? {
                return refused(why);
            }

            let parts = fan.succeeded_parts(&head).await?;
            let read = move |parts: Vec<u64>| {
                let fan = Arc::clone(&fan);
                async move {
                    Ok::<_, JobError>(
                        stream::iter(fan.outputs(&parts).await?).map(Ok::<_, JobError>),
                    )
                }
            };

            let what = format!("an output of the fan-out of `{name}`");
            Ok(stream::iter(parts)
                .chunks(CHUNK)
                .then(read)
                .try_flatten()
                .map(move |output| output?.decode(ledger.queue.codecs(), &what)))
        };

        outputs.try_flatten_stream().boxed()
    }

    /// A follow-up belongs to no workflow, but its payload has the inputs of the dead job.
    fn ledger_of_outputs(&self) -> Result<Arc<Ledger>, JobError> {
        match self.envelope().headers.get(DIED_IN) {
            Some(id) if self.running().member().is_none() => {
                Ok(Arc::new(Ledger::new(self.queue_handle(), id.parse()?)))
            }
            _ => self.workflow_ledger(),
        }
    }

    fn workflow_ledger(&self) -> Result<Arc<Ledger>, JobError> {
        let ledger = self
            .running()
            .member()
            .and_then(|member| match member.head.kind {
                Kind::Workflow => Some(Arc::clone(&member.ledger)),
                Kind::Batch => Some(Arc::new(member.ledger.other(member.head.parent?.0))),
            });

        ledger.ok_or_else(|| {
            JobError::permanent(
                "this job belongs to no workflow, or its workflow is no longer kept",
            )
        })
    }

    /// Returns the position of a job among the dependents of the workflow, to read its output.
    ///
    /// Warns if this job does not wait for it. The graph decides that, so the warning does not
    /// depend on which of the two has run first. Then also fails unless the output is complete.
    async fn position_to_read(&self, ledger: &Ledger, name: &str) -> Result<usize, JobError> {
        let graph = ledger.graph().await?;
        let Some(at) = graph.0.iter().position(|node| node.name == name) else {
            return Err(JobError::permanent(format!(
                "the workflow has no job `{name}`"
            )));
        };

        if let Some(own) = self.position_in_graph()
            && let Some(node) = graph.0.get(own)
            && own != at
            && !graph.waits_for(own, at)
        {
            let message = format!(
                "job `{}` of a workflow reads the output of `{name}`, but does not wait for that \
                 job: add `.after`",
                node.name
            );
            warn_once(&["after", self.name()], &message);

            // Not permanent, since the other job may have succeeded by the next attempt.
            let head = ledger.head().await?.unwrap_or_default();
            if head.dependents.get(CALLBACKS + at) != Mark::Succeeded {
                return Err(message.into());
            }
        }

        Ok(CALLBACKS + at)
    }

    /// Returns the position of this job, or of the one that has fanned out into it. A callback has
    /// none.
    fn position_in_graph(&self) -> Option<usize> {
        let member = self.running().member()?;
        let dependent = match (member.head.kind, member.role) {
            (Kind::Workflow, Role::Dependent(at)) => at,
            _ => member.head.parent?.1,
        };
        dependent.checked_sub(CALLBACKS)
    }
}
