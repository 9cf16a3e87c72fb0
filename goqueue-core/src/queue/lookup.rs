//! Finds a job by its id, on the backends that can.

use super::Queue;
use crate::{
    driver::{Inspect, InspectCapability, JobInfo},
    error::Result,
    job::{JobId, QueueName},
};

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
}
