//! Limits how many jobs of a key run at once.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::ConcurrencyLimitLayer};
//! # fn example(queue: &Queue) {
//! // This worker runs at most 2 jobs with the same name at once.
//! let builder = Worker::builder(queue).layer(ConcurrencyLimitLayer::new(2));
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

mod layer;
mod line;

use std::task::{Context, Poll};

use goqueue_core::{BoxError, JobError, middleware::JobRequest};
use tower::{Layer, Service};

pub use layer::ConcurrencyLimitLayer;

use crate::service::{Answer, answer};

/// The service of [`ConcurrencyLimitLayer`].
#[derive(Clone, Debug)]
pub struct ConcurrencyLimit<S> {
    layer: ConcurrencyLimitLayer,
    inner: S,
}

impl<S> Layer<S> for ConcurrencyLimitLayer {
    type Service = ConcurrencyLimit<S>;

    fn layer(&self, inner: S) -> ConcurrencyLimit<S> {
        ConcurrencyLimit {
            layer: self.clone(),
            inner,
        }
    }
}

impl<S> Service<JobRequest> for ConcurrencyLimit<S>
where
    S: Service<JobRequest, Response = ()> + Clone + Send + 'static,
    S::Error: Into<JobError>,
    S::Future: Send,
{
    type Response = ();
    type Error = BoxError;
    type Future = Answer;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner
            .poll_ready(cx)
            .map_err(|error| error.into().into_boxed())
    }

    fn call(&mut self, request: JobRequest) -> Answer {
        let key = self.layer.key.of(&request);
        let line = key.map(|key| self.layer.line_of(&key));
        let patience = self.layer.patience(&request);

        // Only `self.inner` has been polled ready, so the future takes it and leaves the clone
        // behind.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);

        answer(async move {
            let throttle = |wait| {
                request.context().note_throttling();
                JobError::snooze(wait)
            };
            let _place = match line {
                Some(line) => Some(line.take(patience).await.map_err(throttle)?),
                None => None,
            };

            // Called only now, so that inner layers see the job when it starts.
            inner.call(request).await.map_err(Into::into)
        })
    }
}
