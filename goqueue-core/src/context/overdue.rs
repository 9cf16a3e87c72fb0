//! What a run knows of a deadline that has passed. `wait/deadlines.rs` decides that.

use std::time::Duration;

use super::{Attachment, JobContext};
use crate::{job::JobError, queue::EXPIRES_AT};

/// Marks a run whose handler must not be called.
#[derive(Debug)]
pub(crate) enum Overdue {
    By(Duration),
    /// The header of the deadline has this value, which is no time.
    Invalid(String),
}

impl Attachment for Overdue {}

impl JobContext {
    /// Logs and returns the error that takes the place of the run of an expired job. With `keeps`,
    /// it makes a dead letter. For `DeadlineLayer`; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn refusal_if_expired(&self, keeps: bool) -> Option<JobError> {
        let late = match self.running().attachments.get()? {
            Overdue::By(late) => late,
            Overdue::Invalid(header) => {
                return Some(JobError::permanent(format!(
                    "invalid header `{EXPIRES_AT}: {header}`: expected whole milliseconds since the \
                     Unix epoch"
                )));
            }
        };

        tracing::warn!(
            job = %self.id(), name = self.name(), queue = self.queue(), ?late,
            dead_letter = keeps, "job expired before it could run"
        );
        let reason = format!("expired {late:?} ago");
        Some(if keeps {
            JobError::permanent(reason)
        } else {
            JobError::discard(reason)
        })
    }
}
