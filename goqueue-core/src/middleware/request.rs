//! The request that passes through the middleware stack.

use crate::{
    context::JobContext,
    job::{Headers, JobId},
};

/// A run of a job, as passed through the middleware stack.
#[derive(Debug)]
pub struct JobRequest {
    context: JobContext,
}

impl JobRequest {
    pub(crate) fn new(context: JobContext) -> Self {
        Self { context }
    }

    /// Returns the context that the handler will receive.
    #[must_use]
    pub fn context(&self) -> &JobContext {
        &self.context
    }

    pub(crate) fn into_context(self) -> JobContext {
        self.context
    }

    /// Returns the id of the job.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.context.id()
    }

    /// Returns the name of the job type.
    #[must_use]
    pub fn name(&self) -> &str {
        self.context.name()
    }

    /// Returns the queue the job was reserved from.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.context.queue()
    }

    /// Returns the number of this delivery, starting at 1.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.context.attempt()
    }

    /// Returns the headers that were enqueued with the payload.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        self.context.headers()
    }
}
