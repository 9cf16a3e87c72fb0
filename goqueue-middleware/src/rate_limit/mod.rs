//! Limits how many jobs of a key start per period.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::RateLimitLayer, std::time::Duration};
//! # fn example(queue: &Queue) {
//! // This worker starts at most 20 jobs with the same name each second.
//! let builder = Worker::builder(queue).layer(RateLimitLayer::new(20, Duration::from_secs(1)));
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

mod layer;
mod window;

use std::future::Future;

use goqueue_core::{JobError, JobResult, middleware::JobRequest};

pub use layer::{MAX_SNOOZE, RateLimitLayer};

use crate::service::{Answer, answer, refuse, service};

service!(RateLimitLayer makes RateLimit);

impl RateLimitLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        let wait = self
            .key
            .of(&request)
            .and_then(|key| self.take(&key, crate::clock::now(request.context())).err());

        match wait {
            Some(wait) => {
                request.context().note_throttling();
                refuse(JobError::snooze(wait))
            }
            None => answer(run(request)),
        }
    }
}
