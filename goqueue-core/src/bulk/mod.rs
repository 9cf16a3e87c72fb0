//! Handlers that get many jobs in one call.
//!
//! Each job is reserved, passes the middleware and is settled by itself. Only the call of the handler is shared.
//! So leases, batches, outcomes and layers need no second path for these jobs.

mod call;
mod gather;
mod jobs;

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::{
    context::JobContext,
    job::{Job, JobResult},
};

pub(crate) use gather::Gatherer;
pub use jobs::Jobs;

/// A job type whose jobs are handled together. It needs `#[job(bulk = 500)]`, or a call of [`handle`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no `BulkHandler`",
    note = "`#[job(bulk = …)]` needs `impl BulkHandler for {Self}` in place of `impl Handler`"
)]
pub trait BulkHandler: Job {
    /// Runs at least one job. `Ok(())` completes all of them, except those passed to [`Jobs::fail`].
    ///
    /// After an error, a panic or a timeout, it is called again with each half of the jobs, and so on, so that only jobs that
    /// fail alone count an attempt. If many calls fail in a row, as in an outage, the remaining jobs are retried without
    /// further calls, except those in their last attempt. [`snooze`](crate::JobError::snooze) applies to all jobs at once, and so does
    /// [`retry_in`](crate::JobError::retry_in) unless one is in its last attempt.
    fn handle_all(jobs: Jobs<Self>) -> impl Future<Output = JobResult> + Send;
}

/// Adds a job to the next call of `T`'s handler, and returns the job's result. The call begins when it has `most` jobs of one
/// queue, or `wait` after the first one.
///
/// This is all that [`Handler::handle`](crate::Handler::handle) has to do for a type that is not derived.
pub fn handle<T: BulkHandler>(
    cx: JobContext,
    most: usize,
    wait: Duration,
) -> BoxFuture<'static, JobResult> {
    gather::join(
        cx,
        gather::Kind {
            name: T::NAME,
            most,
            wait,
            handler: |members| Box::pin(async { T::handle_all(Jobs::decode(members)?).await }),
        },
    )
}
