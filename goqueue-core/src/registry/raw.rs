//! Handlers for the names that match a pattern, without a job type.

use std::{fmt, sync::Arc};

use async_trait::async_trait;

use crate::{
    context::JobContext,
    error::{Error, Result},
    job::{JobResult, check_job_name},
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

    /// Returns how closely a name matches, if it does.
    pub(super) fn closeness(&self, name: &str) -> Option<usize> {
        match self.text.strip_suffix('*') {
            Some(start) => name.starts_with(start).then_some(start.len()),
            None => (name == self.text).then_some(usize::MAX),
        }
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
