//! Bulk handlers: handle many jobs in one call, for example with a single `INSERT`.
//!
//! Derive the job type with `#[job(bulk = 500)]`, and implement [`BulkHandler`] instead of
//! `Handler`. You still enqueue the jobs one by one, and each has its own attempts and its own
//! result.
//!
//! ```
//! # use goqueue_core::{BulkHandler, Job, JobResult, Jobs};
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct PageView { path: String }
//! # impl Job for PageView { const NAME: &'static str = "page.view"; }
//! # async fn insert_views(paths: Vec<String>) -> std::io::Result<()> { Ok(()) }
//! impl BulkHandler for PageView {
//!     async fn handle_all(views: Jobs<Self>) -> JobResult {
//!         let paths: Vec<String> = views.into_iter().map(|view| view.path).collect();
//!         insert_views(paths).await?;
//!         Ok(())
//!     }
//! }
//! ```
//!
//! Guide: `docs/src/recipes.md`.
//!
//! # Calls
//!
//! Each job passes the middleware by itself.
//!
//! A call has jobs of one queue, and at most `group_concurrency` of one group. It begins without
//! waiting for more if it has all jobs that a limit allows, or a job that has to
//! [run alone](crate::WorkerBuilder::max_lost_workers). A worker runs up to `worker.concurrency`
//! calls beside its other jobs. Limits count each job once, from the moment it is gathered.
//!
//! The job's `timeout` applies to each call. A `TimeoutLayer` also includes the wait for other
//! jobs, and fails all jobs of a call. A shutdown, a pause or the hold of a limit releases the
//! gathered jobs. If a job is cancelled or loses its lease during a call, the call is dropped and
//! repeated without it.
//!
//! A step on the [context](Jobs::context) of a job skips what an earlier call has done for that
//! job. A bulk handler cannot [wait](crate::wait): the job would become a dead letter.

// Each job is reserved, passes the middleware and is settled by itself. Only the call of the
// handler is shared. So leases, batches, outcomes and layers need no second path for these jobs.

// `gather.rs` collects the jobs of a call, `call.rs` makes the call and splits it after a failure,
// and `jobs.rs` has the argument of the handler.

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

/// A job type whose jobs are handled together. It needs `#[job(bulk = 500)]`, or a call of
/// [`handle`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no `BulkHandler`",
    note = "`#[job(bulk = …)]` needs `impl BulkHandler for {Self}` in place of `impl Handler`"
)]
pub trait BulkHandler: Job {
    /// Runs at least one job. `Ok(())` completes all of them, except those passed to
    /// [`Jobs::fail`].
    ///
    /// After an error, a panic or a timeout, it is called again with each half of the jobs, and so
    /// on, so that only jobs that fail alone count an attempt. If many calls fail in a row, as in
    /// an outage, the remaining jobs are retried without further calls, except those in their last
    /// attempt. [`snooze`](crate::JobError::snooze) applies to all jobs at once, and so does
    /// [`retry_in`](crate::JobError::retry_in) unless one is in its last attempt.
    ///
    /// For 500 jobs, 20 failed calls in a row count as an outage, if the last three had single
    /// jobs. The remaining jobs then each spend an attempt.
    fn handle_all(jobs: Jobs<Self>) -> impl Future<Output = JobResult> + Send;
}

/// Adds a job to the next call of `T`'s handler, and returns the job's result. The call begins when
/// it has `most` jobs of one queue, or `wait` after the first one.
///
/// This is all that [`Handler::handle`](crate::Handler::handle) has to do for a type that is not
/// derived.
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
