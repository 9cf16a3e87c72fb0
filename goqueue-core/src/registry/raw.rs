//! Handlers for the names that match a pattern, without a job type.

use std::{fmt, sync::Arc};

use async_trait::async_trait;

use super::endpoint::{EndpointInfo, Remote};
use crate::{
    context::JobContext,
    error::{Error, Result},
    job::{JobResult, QueueName, check_job_name},
};

/// A handler that gets the payload as JSON, from [`JobContext::payload`]. Add it with
/// [`WorkerBuilder::register_raw`](crate::WorkerBuilder::register_raw).
#[async_trait]
pub trait RawHandler: Send + Sync + 'static {
    /// Runs one job.
    async fn handle(&self, cx: JobContext) -> JobResult;

    /// Checks the settings of the handler. The default accepts them.
    ///
    /// # Errors
    /// The error for [`WorkerBuilder::build`](crate::WorkerBuilder::build) to return.
    fn check(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the endpoint, if the handler passes its jobs on.
    #[doc(hidden)]
    fn remote(&self) -> Option<&dyn Remote> {
        None
    }
}

/// A job name, or the start of job names and `*`, with its handler.
#[derive(Clone)]
pub(crate) struct Pattern {
    pub(crate) text: String,
    pub(crate) handler: Arc<dyn RawHandler>,
}

impl Pattern {
    pub(super) fn check(&self) -> Result<()> {
        let start = self.text.strip_suffix('*').unwrap_or(&self.text);
        if self.text != "*" && check_job_name(start).is_err() {
            return Err(self.invalid("a job name, or the start of one and `*`, such as `ocr.*`"));
        }
        self.handler.check()
    }

    pub(super) fn invalid(&self, allowed: &'static str) -> Error {
        Error::Invalid {
            what: "job pattern",
            given: self.text.clone(),
            allowed,
        }
    }

    /// Returns the queues in which this pattern takes precedence. Empty means all queues.
    pub(super) fn queues(&self) -> &[QueueName] {
        self.handler.remote().map_or(&[], Remote::queues)
    }

    pub(crate) fn is_for(&self, queue: &QueueName) -> bool {
        self.queues().is_empty() || self.queues().contains(queue)
    }

    pub(crate) fn endpoint(&self) -> Option<EndpointInfo> {
        self.handler.remote().map(|remote| EndpointInfo {
            name: remote.name().into(),
            jobs: self.text.clone(),
            queues: remote.queues().into(),
            state: remote.state(),
        })
    }
}

/// Returns the handler for a job. A handler for the job's queue wins, and then the longest pattern.
/// `of` returns the pattern and the queues of a handler.
pub(crate) fn choose<'a, T>(
    handlers: &'a [T],
    of: impl Fn(&T) -> (&str, &[QueueName]),
    (name, queue): (&str, &QueueName),
) -> Option<&'a T> {
    let rank = |handler: &'a T| {
        let (pattern, queues) = of(handler);
        let closeness = match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start).then_some(start.len()),
            None => (name == pattern).then_some(usize::MAX),
        };
        let is_own = queues.is_empty() || queues.contains(queue);
        Some(((is_own, closeness?), handler))
    };

    Some(
        handlers
            .iter()
            .filter_map(rank)
            .max_by_key(|(rank, _)| *rank)?
            .1,
    )
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
