//! The status, progress and result of tracked jobs. The public types are exported by
//! [`state`](crate::state).

mod cancel_in;
mod cancel_many;
pub(crate) mod cancelled;
mod context;
pub(crate) mod dead;
mod details;
mod job_ref;
mod progress;
mod record;
pub(crate) mod recorder;
mod returned;
mod run_now;
mod watch;

pub use crate::job::status::{JobStatus, Progress};
pub use details::JobDetails;
pub use job_ref::{Cancelled, JobRef};
use record::{JobRecord, Outcome};
pub(crate) use record::{KIND, Tracked, outcome_key};
pub use returned::run_with_output;
