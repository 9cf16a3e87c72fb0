//! Skips jobs that match a condition.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::SkipLayer};
//! # fn example(queue: &Queue) {
//! let skip = SkipLayer::when(|job| job.queue() == "fax", "we no longer send faxes");
//! let builder = Worker::builder(queue).layer(skip);
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

mod layer;

use std::future::Future;

use goqueue_core::{JobResult, middleware::JobRequest};

pub use layer::SkipLayer;

use crate::service::{Answer, answer, refuse, service};

service!(SkipLayer makes Skip);

impl SkipLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        match self.instead_of(&request) {
            Some(error) => refuse(error),
            None => answer(run(request)),
        }
    }
}
