//! Finds a job by its id. A backend without lookups, such as SQS, can neither find a job nor wake it.

use std::time::Duration;

use super::Queue;
use crate::{
    driver::{Inspect, InspectCapability, JobInfo},
    error::Result,
    job::{JobId, QueueName},
};

/// Whether a job is live or a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    Here,
    Gone,
    /// The backend cannot tell. The job may well be there, so its records have to stay.
    Unknown,
}

/// Returns after how long a job that nothing wakes checks again for what it has `waited` for.
pub(crate) fn poll_after(waited: Duration) -> Duration {
    (waited / 10).max(Duration::from_secs(1))
}

impl Queue {
    /// Returns whether the backend can find and list jobs without reserving them.
    pub(crate) fn can_look_up(&self) -> bool {
        self.capabilities().inspect == InspectCapability::Full
    }

    /// Returns the administrative calls of the driver itself, which tell no feature.
    pub(crate) fn driver_inspect(&self) -> Result<&dyn Inspect> {
        let inspect = self.driver().inspect();
        inspect.ok_or_else(|| self.unsupported("inspection"))
    }

    /// Returns a live job of this queue. [`follow`](Self::follow) also finds one that has moved.
    pub(crate) async fn look_up(&self, name: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        let job = self.driver_inspect()?.job(name, id);
        let job = self.within_deadline("look up a job", job).await?;
        Ok(self.codecs().reveal(job))
    }

    /// Returns whether a job is in a queue or among its dead letters.
    pub(crate) async fn has_job_in(&self, name: &QueueName, job: JobId) -> Result<bool> {
        let inspect = self.driver_inspect()?;
        // The job is looked up twice, since it may die or be requeued in between.
        Ok(inspect.job(name, job).await?.is_some()
            || inspect.dead_letter(name, job).await?.is_some()
            || inspect.job(name, job).await?.is_some())
    }

    /// Returns whether a job is live or a dead letter, in this queue or in one to which it has
    /// moved from there.
    pub(crate) async fn has_job(&self, name: &QueueName, job: JobId) -> Result<bool> {
        Ok(self.has_job_in(name, job).await? || self.moved_to(name, job).await?.is_some())
    }

    /// Like [`has_job`](Self::has_job), on any backend and within a deadline.
    pub(crate) async fn whereabouts(&self, name: &QueueName, job: JobId) -> Result<Whereabouts> {
        if !self.can_look_up() {
            return Ok(Whereabouts::Unknown);
        }

        let search = self.has_job(name, job);
        Ok(if self.within_deadline("look up a job", search).await? {
            Whereabouts::Here
        } else {
            Whereabouts::Gone
        })
    }

    /// Returns for how long a job may be snoozed that has `waited` for an event. The event wakes it if
    /// the backend can.
    pub(crate) fn until_woken(&self, waited: Duration) -> Duration {
        if self.can_look_up() {
            Duration::MAX
        } else {
            poll_after(waited)
        }
    }
}
