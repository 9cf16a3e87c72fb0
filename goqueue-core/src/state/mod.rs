//! The status, progress and result of a job, and pausing and cancelling, from any process.
//!
//! [`Queue::job`](crate::Queue::job) returns a [`JobRef`] for one job. To read its result after it
//! has ended, enqueue it as `tracked`:
//!
//! ```
//! # use {goqueue_core::{BoxError, Job, Queue}, std::time::Duration};
//! # async fn example(queue: Queue, export: impl Job) -> Result<(), BoxError> {
//! let keep = Duration::from_secs(3600);
//! let id = queue.enqueue(export).queue("exports").tracked(keep).await?.id();
//!
//! let job = queue.job("exports", id);
//! println!("{}", job.status().await?);
//! // Waits up to a minute for the value that the handler passes to `cx.output`.
//! let file: String = job.result(Duration::from_secs(60)).await?;
//! # Ok(()) }
//! ```
//!
//! Results, pauses, cancellations and schedules are kept in the
//! [state store](crate::driver::StateStore). That is the backend itself, unless the setting
//! `state.url` names another one. Only SQS has no state store of its own.
//!
//! Guides: `docs/src/results.md` and `docs/src/pausing-and-cancelling.md`.

pub use crate::outcome::run_with_output;
pub use crate::{
    attempts::FailedAttempt,
    codec::MAX_OUTPUT,
    control::{MAX_CANCELLED, Pause, PauseInfo},
    outcome::{Cancelled, JobDetails, JobRef, JobStatus, Progress},
    registry::endpoint::{EndpointInfo, EndpointState},
    worker::monitor::{info::WorkerInfo, runs::Fleet},
};
