//! Which job type follows the death of a job. `features/status/follow_up.rs` enqueues it.

use serde::{Deserialize, Serialize};

use super::{Job, JobOptions, from_payload};

/// Returns the options of the job with this payload, or why its type cannot read the payload.
pub(crate) type ReadOptions = fn(&str) -> serde_json::Result<JobOptions>;

pub(crate) fn read_options<J: Job>(payload: &str) -> serde_json::Result<JobOptions> {
    Ok(options_of(&from_payload::<J>(payload)?))
}

/// The type of the job that is enqueued when another one dies. See [`Dead`](crate::Dead).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FollowUp {
    pub(crate) name: String,
    pub(crate) queue: String,
    /// Whether the type of the job has named it, and not the call. A worker then prefers what its own
    /// definition of the type names.
    #[serde(rename = "from_type", default)]
    pub(crate) is_of_type: bool,
    /// `None` if this was read from a stored job.
    #[serde(skip)]
    pub(crate) read_options: Option<ReadOptions>,
}

impl FollowUp {
    /// Names the job type `F`.
    #[must_use]
    pub fn of<F: Job>() -> Self {
        Self {
            name: F::NAME.into(),
            queue: F::QUEUE.into(),
            is_of_type: false,
            read_options: Some(read_options::<F>),
        }
    }
}

impl PartialEq for FollowUp {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.queue, self.is_of_type) == (&other.name, &other.queue, other.is_of_type)
    }
}

/// Returns the options of a job, with the follow-up of its type.
pub(crate) fn options_of<J: Job>(job: &J) -> JobOptions {
    let mut options = job.options();
    if let Some(mut follow_up) = J::on_dead() {
        follow_up.is_of_type = true;
        options.on_dead = Some(Box::new(follow_up));
    }
    options
}
