//! Follows a job until it has ended.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{JobRef, JobStatus, outcome_key};
use crate::{
    driver::{JobInfo, RecordKey},
    error::{Result, capability},
    job::Envelope,
    queue::{Queue, Updates, Watched},
};

impl JobRef {
    /// Returns a stream of the job's status, with the progress of a tracked job. A job that is not
    /// tracked ends as [`Gone`](JobStatus::Gone) or [`Dead`](JobStatus::Dead). The errors are those
    /// of [`status`](Self::status).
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
        let is_tracked = Arc::default();
        let job = self.clone();
        Followed { job, is_tracked }.updates()
    }
}

/// How long after the removal of a tracked job its outcome may follow, and the pause between two
/// reads.
const OUTCOME_FOLLOWS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(100));

#[derive(Clone)]
struct Followed {
    job: JobRef,
    /// Set when the job is first seen in its queue.
    is_tracked: Arc<OnceLock<bool>>,
}

impl Watched for Followed {
    type Status = JobStatus;

    fn handle(&self) -> &Queue {
        &self.job.queue
    }

    fn identity(&self) -> String {
        format!("job {} {}", self.job.id(), self.job.name)
    }

    fn announced(&self) -> RecordKey {
        outcome_key(self.job.id())
    }

    async fn current(&self) -> Result<JobStatus> {
        let is_tracked = |info: &JobInfo| {
            Envelope::decode(&info.body).is_ok_and(|job| job.tracked_for.is_some())
        };
        let see = |info: &JobInfo| _ = self.is_tracked.get_or_init(|| is_tracked(info));

        match self.job.status_with(&see).await? {
            JobStatus::Gone if self.is_tracked.get() == Some(&true) => {
                let began = Instant::now();
                let (longest, pause) = OUTCOME_FOLLOWS;
                while began.elapsed() < longest {
                    sleep(pause).await;
                    if let Some(ended) = self.job.outcome().await? {
                        return Ok(ended);
                    }
                }

                Ok(JobStatus::Gone)
            }
            // Without a store, the status would stay unknown for ever.
            JobStatus::Unknown => self
                .job
                .queue
                .store(capability::RESULTS)
                .map(|_| JobStatus::Unknown),
            status => Ok(status),
        }
    }

    fn has_ended(status: &JobStatus) -> bool {
        status.has_ended()
    }
}
