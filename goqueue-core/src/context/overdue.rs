//! Refuses the run of an expired job. `wait/deadlines.rs` finds those jobs, and marks their runs.

use std::time::Duration;

use super::{Attachment, JobContext};
use crate::{job::JobError, queue::EXPIRES_AT};

/// Marks a run whose handler must not be called.
#[derive(Debug)]
pub(crate) enum Overdue {
    Late {
        by: Duration,
        /// Whether earlier runs have done a part of the work.
        has_steps: bool,
    },
    /// The header of the deadline has this value, which is not a valid time.
    Invalid(String),
}

impl Attachment for Overdue {}

impl JobContext {
    /// Logs and returns the error that takes the place of the run of an expired job. With `keeps`,
    /// it makes a dead letter. For `DeadlineLayer`; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn refusal_if_expired(&self, keeps: bool) -> Option<JobError> {
        let (late, has_steps) = match self.running().attachments.get()? {
            Overdue::Late { by, has_steps } => (by, *has_steps),
            Overdue::Invalid(header) => {
                return Some(JobError::permanent(format!(
                    "invalid header `{EXPIRES_AT}: {header}`: expected whole milliseconds since the \
                     Unix epoch"
                )));
            }
        };

        let keeps = keeps || has_steps;
        tracing::warn!(
            job = %self.id(), name = self.name(), queue = self.queue(), ?late,
            dead_letter = keeps, "job expired before it could run"
        );
        let half = if has_steps {
            ", after some of its steps had run"
        } else {
            ""
        };
        let reason = format!("expired {late:?} ago{half}");
        Some(if keeps {
            JobError::permanent(reason)
        } else {
            JobError::discard(reason)
        })
    }
}
