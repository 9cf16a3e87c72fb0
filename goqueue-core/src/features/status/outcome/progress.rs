//! The progress of a job, for those who watch it from outside.

use std::future::ready;

use futures_util::StreamExt;

use super::{JobRef, JobStatus, Progress, outcome_key};
use crate::{
    driver::RecordKey,
    error::Result,
    queue::{Queue, Updates, Watched},
};

impl JobRef {
    /// Returns the last progress that the handler of a tracked job has reported, whether the job
    /// runs, waits or has ended.
    ///
    /// # Errors
    /// As for [`status`](Self::status).
    pub async fn progress(&self) -> Result<Option<Progress>> {
        Ok(self.progress_and_end().await?.0)
    }

    /// Returns a stream of the job's [progress](Self::progress): the current value if there is one,
    /// and then each change. It ends with the job.
    ///
    /// ```
    /// # async fn example(job: goqueue_core::JobRef) -> goqueue_core::Result<()> {
    /// let mut updates = job.watch_progress();
    /// while let Some(progress) = updates.next().await {
    ///     println!("{} done", progress?.done);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch_progress(&self) -> Updates<Progress> {
        let mut last = None;
        let changes = Reported(self.clone()).updates().filter_map(move |update| {
            let progress = update.map(|(progress, _)| progress).transpose();
            ready(progress.filter(|new| match new {
                Ok(new) => last.replace(new.clone()).as_ref() != Some(new),
                Err(_) => true,
            }))
        });
        Updates::new(changes)
    }

    async fn progress_and_end(&self) -> Result<(Option<Progress>, bool)> {
        let status = self.status().await?;
        let has_ended = status.has_ended();
        let progress = match status {
            JobStatus::Running(progress) => progress,
            _ => self.stored_progress().await?,
        };
        Ok((progress, has_ended))
    }
}

#[derive(Clone)]
struct Reported(JobRef);

impl Watched for Reported {
    type Status = (Option<Progress>, bool);

    fn handle(&self) -> &Queue {
        &self.0.queue
    }

    fn identity(&self) -> String {
        format!("progress {} {}", self.0.id(), self.0.name)
    }

    fn announced(&self) -> RecordKey {
        outcome_key(self.0.id())
    }

    async fn current(&self) -> Result<Self::Status> {
        self.0.queue.store("progress")?;
        self.0.progress_and_end().await
    }

    fn has_ended(status: &Self::Status) -> bool {
        status.1
    }
}
