//! What a running job can ask about its workflow.

use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::Workflow;
use crate::{
    batch::{
        head::{CALLBACKS, Kind},
        ledger::Ledger,
        marks::Mark,
    },
    context::JobContext,
    job::{JobError, StoredValue, membership::Role},
};

impl JobContext {
    /// Returns the workflow of this job or callback, or of the job that has fanned out into this member's batch.
    ///
    /// # Errors
    /// A permanent error if there is none.
    pub fn workflow(&self) -> Result<Workflow, JobError> {
        Ok(self
            .queue_handle()
            .workflow_by_id(self.workflow_ledger()?.id))
    }

    /// Returns the value that an earlier job of the workflow has passed to [`output`](Self::output). That is `null` if it
    /// has passed none or has not succeeded, so ask for an `Option` after `after_end`. A job that has fanned out has its
    /// output even if its batch has failed.
    ///
    /// # Errors
    /// The error of the store. A permanent error if there is no such job, or its output is not a `T`.
    pub async fn output_of<T: DeserializeOwned>(&self, name: &str) -> Result<T, JobError> {
        let ledger = self.workflow_ledger()?;
        let Some(at) = ledger
            .graph()
            .await?
            .0
            .iter()
            .position(|node| node.name == name)
        else {
            return Err(JobError::permanent(format!(
                "the workflow has no job `{name}`"
            )));
        };
        // A run that was lost before its end counted may have left an output.
        let (at, own) = (CALLBACKS + at, self.running().member());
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
            Some(output) => output.decode(&format!("output of `{name}`")),
            None => serde_json::from_str("null").map_err(|_| {
                JobError::permanent(format!(
                    "job `{name}` has no output: it has not succeeded, or did not call `cx.output`"
                ))
            }),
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
}
