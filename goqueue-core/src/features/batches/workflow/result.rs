//! Waits for the result of a workflow.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::{NodeState, Workflow};
use crate::{
    batch::{
        BatchState,
        records::{head::CALLBACKS, ledger::Ledger},
    },
    codec::StoredValue,
    error::{Error, Result},
};

impl Workflow {
    /// Waits until the workflow has ended, and returns the output of its job with this name. That
    /// is `null` if the job has returned no value, or was erased. Outputs stay for as long as the workflow is
    /// [kept](super::WorkflowBuilder::keep).
    ///
    /// ```
    /// # use {goqueue_core::{Result, Workflow}, std::time::Duration};
    /// # async fn example(workflow: Workflow) -> Result<()> {
    /// let summary: String = workflow.result("summarize", Duration::from_secs(60)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::WorkflowFailed`] if the workflow has ended in any other way than a success, with
    /// the error of the job that has failed. The failures of jobs whose [end](super::Wiring::after_end)
    /// this job has waited for do not count. [`Error::Invalid`] at once if it has no such job.
    /// [`Error::Record`] if the output is not a `T`, and [`Error::Codec`] if it cannot be decoded.
    /// Otherwise as for [`wait`](Self::wait).
    pub async fn result<T: DeserializeOwned>(&self, job: &str, timeout: Duration) -> Result<T> {
        // A misspelt name must not cost the whole wait. Other errors are left to `wait`, since the
        // workflow may still be in an open transaction.
        if let Ok((ledger, _)) = self.0.read().await
            && let Err(error @ Error::Invalid { .. }) = ledger.position_of(job).await
        {
            return Err(error);
        }

        let status = self.wait(timeout).await?;
        let queue = &self.0.queue;
        let ledger = Ledger::new(queue, status.id);
        let at = ledger.position_of(job).await?;

        let has_result = match status.state {
            BatchState::Succeeded => true,
            BatchState::Failed => ledger.has_accepted_failures(at).await?,
            _ => false,
        };
        if !has_result {
            return Err(Error::WorkflowFailed(Box::new(status)));
        }

        let key = ledger.output_key(CALLBACKS + at);
        let output: Option<StoredValue> = ledger.store()?.get(&key).await?;
        if output.is_none() {
            // The output may be missing because the workflow is just being deleted.
            self.0.read().await?;
        }

        let what = format!("output of job `{job}` of workflow {}", status.id);
        output.unwrap_or_default().read(queue.codecs(), what)
    }
}

impl Workflow {
    /// Returns the stored output of each of these jobs, whatever the state of the workflow. A job that
    /// has not succeeded has none. For the dashboard; not part of the public API.
    #[doc(hidden)]
    pub async fn outputs_of(&self, jobs: &[&str]) -> Result<Vec<Option<Result<Box<RawValue>>>>> {
        let (ledger, head) = self.0.read().await?;
        let states = ledger.graph().await?.states(&head);

        let mut positions = Vec::new();
        for job in jobs {
            positions.push(ledger.position_of(job).await?);
        }
        let keys = positions.iter().map(|at| ledger.output_key(CALLBACKS + at));
        let stored = ledger.store()?.get_all(&Vec::from_iter(keys)).await?;

        let read = |(at, output): (usize, Option<StoredValue>)| {
            let output = output.filter(|_| states[at] == NodeState::Succeeded)?;
            Some(output.read(ledger.queue.codecs(), "output".to_owned()))
        };
        Ok(positions.into_iter().zip(stored).map(read).collect())
    }
}

impl Ledger {
    /// Returns whether a job has succeeded, and has waited for the end of each job that has not.
    async fn has_accepted_failures(&self, job: usize) -> Result<bool> {
        let graph = self.graph().await?;
        let states = graph.states(&self.head().await?.unwrap_or_default());
        let mut others = (0..states.len()).filter(|at| states[*at] != NodeState::Succeeded);
        Ok(states[job] == NodeState::Succeeded && others.all(|at| graph.waits_for(job, at)))
    }

    /// Returns the position in the graph of the job with this name.
    pub(super) async fn position_of(&self, name: &str) -> Result<usize> {
        let mut jobs = self.graph().await?.0.iter();
        let found = jobs.position(|job| job.name == name);

        found.ok_or_else(|| Error::Invalid {
            what: "job of the workflow",
            given: name.into(),
            allowed: "a name under which a job was added to it",
        })
    }
}
