//! What is known of a job besides its status.

use serde_json::value::RawValue;

use super::JobRef;
use crate::{
    attempts::{FailedAttempt, failed_attempts},
    codec::DecodeError,
    error::Result,
    job::{QueueName, status::Progress},
};

/// What the state store has about a job, from [`JobRef::details`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct JobDetails {
    /// The name of a tracked job that has reported progress or has ended.
    pub name: Option<String>,
    /// The queue of such a job.
    pub queue: Option<QueueName>,
    /// The last progress of such a job.
    pub progress: Option<Progress>,
    /// The output of a tracked job that has succeeded, as JSON.
    pub output: Option<Box<RawValue>>,
    /// Why there is no `output`, although the job has one.
    pub unreadable_output: Option<DecodeError>,
    /// The last ten attempts that failed and led to a retry, oldest first. Workers store them in
    /// the background, and leave some out rather than wait for the store or fill it.
    pub errors: Vec<FailedAttempt>,
}

impl JobRef {
    /// Returns the errors of earlier attempts, and what remains of a tracked job. Empty without a
    /// state store.
    ///
    /// # Errors
    /// The error of the backend.
    pub async fn details(&self) -> Result<JobDetails> {
        let record = self.record().await?.unwrap_or_default();
        let output = record
            .output()
            .map(|output| output.json(self.queue.codecs()))
            .transpose();

        Ok(JobDetails {
            name: record.name.clone(),
            queue: record.queue.clone(),
            progress: record.into_progress(self.queue.codecs()),
            unreadable_output: output.as_ref().err().cloned(),
            output: output.unwrap_or_default(),
            errors: failed_attempts(&self.queue, self.id()).await?,
        })
    }
}
