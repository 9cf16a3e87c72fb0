//! The status, progress and result of tracked jobs. The public types are exported by
//! [`state`](crate::state).

// A job is *tracked* if a record keeps its progress and its *outcome*, which says how it has ended
// (`record.rs`).
// - `context.rs` and `returned.rs` take the progress and the output of a handler.
// - `recorder.rs` writes the record in a worker, `cancelled.rs` outside one, and `dead.rs` for dead
//   letters.
// - `job_ref.rs`, `details.rs`, `progress.rs` and `watch.rs` read it.
// - `job_ref.rs`, `cancel_in.rs`, `cancel_many.rs` and `run_now.rs` cancel jobs or make them due.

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
pub(crate) use returned::ReturnedOutputs;
pub use returned::run_with_output;
