//! The run of a job whose handler is in another process. The run only counts towards rates and its
//! timeout from [`JobContext::start`] on.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::time::Instant;

use super::Endpoints;
use crate::{
    context::{Attachment, JobContext},
    job::{JobError, JobResult},
    worker::Shared,
};

/// The start of a job that has a timeout.
#[derive(Debug, Default)]
struct Started(OnceLock<Instant>);

impl Attachment for Started {
    fn timeout_start(&self) -> Option<Instant> {
        Some(self.0.get().copied().unwrap_or_else(Instant::now))
    }
}

impl JobContext {
    /// Keeps the timeout of the job from running until [`start`](Self::start).
    #[doc(hidden)]
    pub fn defer_timeout(&self) {
        if self.timeout().is_some() {
            self.running().attachments.get_or_default::<Started>();
        }
    }

    /// Uses the job's turn under its rates. The error is for the handler to return, and puts the
    /// job back.
    #[doc(hidden)]
    pub fn start(&self) -> JobResult {
        let attachments = &self.running().attachments;
        if self.is_in_place() || !attachments.iter().all(Attachment::start) {
            return Err(self.put_back(Duration::ZERO));
        }

        attachments.iter().for_each(Attachment::started);
        if let Some(Started(at)) = attachments.get() {
            at.get_or_init(Instant::now);
        }

        Ok(())
    }

    /// Returns whether the job runs without having been reserved as usual, and so may only take a
    /// result.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_place(&self) -> bool {
        self.running().is_in_place()
    }

    /// Returns the error that releases the job for this long, as if it had not run.
    #[doc(hidden)]
    #[must_use]
    pub fn put_back(&self, delay: Duration) -> JobError {
        let longest = self.queue_handle().capabilities().delay.max;
        let _ = self.running().leave_uncalled();
        JobError::snooze(delay.min(longest.unwrap_or(delay)))
    }

    /// Like [`put_back`](Self::put_back), for an endpoint that is away for at least this long. The
    /// job stays at the front of a queue that the worker leaves alone meanwhile.
    #[doc(hidden)]
    #[must_use]
    pub fn leave_for_endpoint(&self, least: Duration) -> JobError {
        let worker = Shared::of(self);
        let queue = &self.running().lease().queue;

        self.put_back(match self.state::<Arc<Endpoints>>() {
            Ok(endpoints) if worker.is_some_and(|worker| worker.serves(queue)) => {
                endpoints.next_delay().max(least)
            }
            _ => Duration::ZERO,
        })
    }

    /// Returns whether an output of the job is a result that someone may wait for.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_output(&self) -> bool {
        let attachments = &self.running().attachments;
        self.envelope().tracked_for.is_some() || attachments.iter().any(Attachment::passes_output)
    }
}
