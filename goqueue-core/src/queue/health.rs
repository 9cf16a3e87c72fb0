//! Checks whether the backend is reachable and has room for jobs.

use std::time::Duration;

use super::Queue;
use crate::{
    driver::{Finding, FindingStatus},
    error::{Error, Result},
    job::QueueName,
};

/// The result of pinging a backend.
#[derive(Debug)]
#[non_exhaustive]
pub struct QueueHealth {
    /// The driver's name.
    pub driver: &'static str,
    /// How long the ping took, successful or not. At most the enqueue timeout.
    pub latency: Duration,
    /// The reason why the backend is unavailable; `None` if it is healthy.
    pub error: Option<Error>,
}

impl QueueHealth {
    /// Returns whether the ping succeeded, and the backend has room for jobs.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.error.is_none()
    }
}

impl Queue {
    /// Returns why the backend of the jobs or that of the records refuses writes, if one does. For
    /// the test of health; not part of the public API.
    #[doc(hidden)]
    pub async fn check_writes(&self) -> Result<Option<Finding>> {
        let of_jobs = self.driver().check_writes().await?;
        let is_refused = of_jobs
            .as_ref()
            .is_some_and(|one| one.status == FindingStatus::Problem);
        let Some(lender) = self.state_lender().filter(|_| !is_refused) else {
            return Ok(of_jobs);
        };

        let of_records = lender.check_writes().await?.map(|mut refusal| {
            refusal.found = format!("`state.url`: {}", refusal.found);
            refusal
        });
        Ok(of_records.or(of_jobs))
    }

    /// Fails if the backend of the jobs or that of the records is full.
    pub(crate) async fn check_room(&self, queues: &[QueueName]) -> Result<()> {
        self.within_deadline("enqueue", async {
            self.driver().check_room(queues).await?;
            match self.state_lender() {
                Some(lender) => lender.check_room(&[]).await,
                None => Ok(()),
            }
        })
        .await
    }
}
