//! The result of enqueuing a job.

use super::JobId;

/// The result of enqueuing a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enqueued {
    /// The job was stored under this id.
    Stored(JobId),
    /// The job was not stored, since the job with this id holds its unique key.
    Duplicate(JobId),
}

impl Enqueued {
    /// Returns the id of the stored or the existing job.
    #[must_use]
    pub fn id(&self) -> JobId {
        match *self {
            Enqueued::Stored(id) | Enqueued::Duplicate(id) => id,
        }
    }

    /// Returns whether the job was a duplicate and was not stored.
    #[must_use]
    pub fn is_duplicate(&self) -> bool {
        matches!(self, Enqueued::Duplicate(_))
    }
}
