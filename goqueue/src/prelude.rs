//! The imports for most programs: `use goqueue::prelude::*;`.
//!
//! It does not contain `Result` and `Error`, so it does not shadow yours.

#[doc(no_inline)]
pub use crate::{
    Config, Enqueued, Handler, Job, JobContext, JobError, JobId, JobMetrics, JobOutcome, JobResult,
    Queue, RetryPolicy, Schedule, Worker, shutdown_signal,
};
#[cfg(feature = "mysql")]
#[doc(no_inline)]
pub use goqueue_mysql::EnqueueIn;
