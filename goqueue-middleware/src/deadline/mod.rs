//! Expiry of jobs.
//!
//! The header [`EXPIRES_AT`] has the latest time at which a job may start. [`ExpireExt`] sets it on
//! one job, [`ExpiryHook`] on all jobs of a queue handle, and [`DeadlineLayer`] applies it.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::DeadlineLayer};
//! # fn example(queue: &Queue) {
//! let builder = Worker::builder(queue).layer(DeadlineLayer::new());
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

mod expire;
mod layer;

use std::{
    future::Future,
    time::{Duration, SystemTime},
};

use goqueue_core::{JobError, JobResult, middleware::JobRequest};

pub use expire::{EXPIRES_AT, ExpireExt, ExpiryHook};
pub use layer::DeadlineLayer;

use crate::service::{Answer, answer, refuse, service};

service!(DeadlineLayer makes Deadline);

impl DeadlineLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        let header = request.headers().get(EXPIRES_AT);
        match header.and_then(|header| self.instead(&request, header)) {
            Some(error) => refuse(error),
            None => answer(run(request)),
        }
    }

    /// Returns the error that replaces the run, if the job has expired or its header is invalid.
    fn instead(&self, request: &JobRequest, header: &str) -> Option<JobError> {
        let Some(expires_at) = read(header) else {
            let error = format!(
                "invalid header `{EXPIRES_AT}: {header}`: expected whole milliseconds since the Unix \
                 epoch"
            );
            return Some(JobError::permanent(error));
        };

        let late = request.context().now().duration_since(expires_at).ok()?;
        if late.is_zero() {
            return None;
        }

        let reason = format!("expired {late:?} ago");
        tracing::warn!(
            job = %request.id(), name = request.name(), queue = request.queue(), ?late,
            dead_letter = self.keeps, "job expired before it could run"
        );

        Some(if self.keeps {
            JobError::permanent(reason)
        } else {
            JobError::discard(reason)
        })
    }
}

fn read(header: &str) -> Option<SystemTime> {
    let millis = header.parse().map(Duration::from_millis).ok()?;
    SystemTime::UNIX_EPOCH.checked_add(millis)
}
