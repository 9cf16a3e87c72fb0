//! Expiry of jobs.
//!
//! The header [`EXPIRES_AT`] has the latest time at which a job may start. [`ExpireExt`] sets it on
//! one job, and [`ExpiryHook`] on all jobs of a queue handle. Every worker discards expired jobs,
//! unless a [`DeadlineLayer`] keeps them.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::DeadlineLayer};
//! # fn example(queue: &Queue) {
//! let builder = Worker::builder(queue).layer(DeadlineLayer::new().dead_letter());
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

mod expire;
mod layer;

use goqueue_core::{JobResult, middleware::JobRequest};

pub use expire::{EXPIRES_AT, ExpireExt, ExpiryHook};
pub use layer::DeadlineLayer;

use crate::service::{Answer, answer, refuse, service};

service!(DeadlineLayer makes Deadline);

impl DeadlineLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        match request.context().refusal_if_expired(self.keeps) {
            Some(error) => refuse(error),
            None => answer(run(request)),
        }
    }
}
