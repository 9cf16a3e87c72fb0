//! Creates a layer from an async function.

use std::{
    fmt,
    future::Future,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use tower::{Layer, Service};

use super::{JobRequest, JobService};
use crate::{
    error::BoxError,
    job::{JobError, JobResult},
};

/// Creates a layer from an async function that takes the request and the rest of the stack.
///
/// ```
/// use goqueue_core::{JobResult, middleware::{JobRequest, Next, from_fn}};
///
/// async fn log_slow(request: JobRequest, next: Next) -> JobResult {
///     let (name, start) = (request.name().to_owned(), tokio::time::Instant::now());
///     let answer = next.run(request).await;
///     if start.elapsed().as_secs() > 5 {
///         println!("{name} was slow");
///     }
///     answer
/// }
///
/// let layer = from_fn(log_slow);
/// ```
///
/// The function's result becomes the job's result, so a layer that turns an error into `Ok(())`
/// loses the job. To drop a job on purpose, return [`JobError::discard`], which is logged. Also
/// follow these rules:
///
/// - Do not block the thread or hold a lock across [`Next::run`], or the other jobs have to wait.
/// - To wait for long, return [`JobError::snooze`], so that the worker can run another job
///   meanwhile.
/// - Do not move [`Next::run`] into a task of its own. That task would outlive the job's timeout
///   and lease.
/// - Clean up in `Drop`, because a run that times out or is cancelled stops at an `.await`.
/// - Log ids and names. Payloads and headers often contain secrets.
pub fn from_fn<F, Fut>(function: F) -> FromFnLayer<F>
where
    F: Fn(JobRequest, Next) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = JobResult> + Send + 'static,
{
    FromFnLayer(Arc::new(function))
}

/// The layer returned by [`from_fn`].
pub struct FromFnLayer<F>(Arc<F>);

impl<F> Clone for FromFnLayer<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F> Layer<JobService> for FromFnLayer<F> {
    type Service = FromFn<F>;

    fn layer(&self, next: JobService) -> FromFn<F> {
        FromFn {
            function: Arc::clone(&self.0),
            next,
        }
    }
}

impl<F> fmt::Debug for FromFnLayer<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FromFnLayer")
            .field(&std::any::type_name::<F>())
            .finish()
    }
}

/// The service of a [`from_fn`] layer.
pub struct FromFn<F> {
    function: Arc<F>,
    next: JobService,
}

impl<F, Fut> Service<JobRequest> for FromFn<F>
where
    F: Fn(JobRequest, Next) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = JobResult> + Send + 'static,
{
    type Response = ();
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<(), BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.next.poll_ready(cx)
    }

    fn call(&mut self, request: JobRequest) -> Self::Future {
        let answer = (self.function)(request, Next(self.next.clone()));
        Box::pin(async move { answer.await.map_err(JobError::into_boxed) })
    }
}

impl<F> fmt::Debug for FromFn<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FromFn")
            .field(&std::any::type_name::<F>())
            .finish()
    }
}

/// The rest of the stack after a [`from_fn`] layer. Running it consumes it, since a job runs once
/// per delivery.
#[derive(Debug)]
pub struct Next(JobService);

impl Next {
    /// Runs the rest of the stack.
    ///
    /// # Errors
    /// The error of the handler or of an inner layer.
    pub async fn run(mut self, request: JobRequest) -> JobResult {
        self.0.call(request).await.map_err(JobError::from)
    }
}
