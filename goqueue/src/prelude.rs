//! The imports for most programs: `use goqueue::prelude::*;`.
//!
//! It does not contain `Result` and `Error`, so it does not shadow yours. Other names that programs
//! often have, such as `Priority`, `BatchId` and `StopReason`, are left out too.
//!
//! ```
//! use goqueue::prelude::*;
//!
//! async fn work(queue: &Queue) -> goqueue::Result<()> {
//!     Worker::builder(queue).build()?.run_until(shutdown_signal()).await?;
//!     Ok(())
//! }
//! ```
//!
//! Guide: `docs/src/getting-started.md`.

#[doc(no_inline)]
pub use crate::{
    Config, Enqueued, Handler, Job, JobContext, JobError, JobId, JobMetrics, JobOutcome, JobResult,
    OutputHandler, OutputOf, Queue, RetryPolicy, Schedule, Worker, shutdown_signal,
};
#[cfg(feature = "serve")]
#[doc(no_inline)]
pub use goqueue_serve::{Endpoint, Forward};
