//! Follows a job until it has ended.

use super::{JobRef, JobStatus, outcome_key};
use crate::{
    driver::RecordKey,
    error::Result,
    queue::{Queue, Updates, Watched},
};

impl JobRef {
    /// Returns a stream of the job's status, with the progress of a tracked job. A job that is not tracked ends as
    /// [`Gone`](JobStatus::Gone) or [`Dead`](JobStatus::Dead). The errors are those of [`status`](Self::status).
    ///
    /// ```
    /// # async fn example(job: goqueue_core::JobRef) -> goqueue_core::Result<()> {
    /// let mut updates = job.watch();
    /// while let Some(status) = updates.next().await {
    ///     println!("{}", status?);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch(&self) -> Updates<JobStatus> {
        self.updates()
    }
}

impl Watched for JobRef {
    type Status = JobStatus;

    fn handle(&self) -> &Queue {
        &self.queue
    }

    fn identity(&self) -> String {
        format!("job {} {}", self.id(), self.name)
    }

    fn announced(&self) -> RecordKey {
        outcome_key(self.id())
    }

    async fn current(&self) -> Result<JobStatus> {
        match self.status().await? {
            // Without a store, it would never be known.
            JobStatus::Unknown => self.queue.store("results").map(|_| JobStatus::Unknown),
            status => Ok(status),
        }
    }

    fn has_ended(status: &JobStatus) -> bool {
        status.has_ended()
    }
}
