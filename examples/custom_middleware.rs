//! Three kinds of middleware: a function, your own layer, and a layer from tower.
//!
//! ```text
//! cargo run -p goqueue-examples --example custom_middleware
//! ```

use std::{
    future::{Future, Ready, ready},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use goqueue::{
    BoxError,
    middleware::{JobRequest, Next, from_fn},
    prelude::*,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tower::{Layer, Service, limit::RateLimitLayer};

#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "report.build")]
struct BuildReport {
    number: u32,
}

impl Handler for BuildReport {
    async fn handle(self, cx: JobContext) -> JobResult {
        let at = cx.state::<Instant>()?.elapsed().as_millis();
        let tenant = cx
            .headers()
            .get("tenant")
            .map_or("no tenant", String::as_str);

        println!("{at:>4} ms: building report {} for {tenant}", self.number);
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }
}

/// 1. A function: code before `next.run` runs before the job, the rest after it.
async fn log_result(request: JobRequest, next: Next) -> JobResult {
    let name = request.name().to_owned();
    let started = Instant::now();
    let result = next.run(request).await;

    let took = started.elapsed().as_millis();
    match &result {
        Ok(()) => println!("         {name} took {took} ms"),
        Err(error) => println!("         {name} failed: {error}"),
    }
    result
}

/// 2. Your own layer: only runs jobs that have a header.
#[derive(Clone, Debug)]
struct RequireHeaderLayer(&'static str);

impl<S> Layer<S> for RequireHeaderLayer {
    type Service = RequireHeader<S>;

    fn layer(&self, inner: S) -> RequireHeader<S> {
        RequireHeader {
            name: self.0,
            inner,
        }
    }
}

/// The service of [`RequireHeaderLayer`].
#[derive(Clone, Debug)]
struct RequireHeader<S> {
    name: &'static str,
    inner: S,
}

impl<S> Service<JobRequest> for RequireHeader<S>
where
    S: Service<JobRequest, Response = ()>,
    S::Error: Into<JobError>,
    S::Future: Send + 'static,
{
    type Response = ();
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        // A boxed `JobError` passes through other layers unchanged.
        self.inner
            .poll_ready(cx)
            .map_err(|error| error.into().into_boxed())
    }

    fn call(&mut self, request: JobRequest) -> Self::Future {
        if !request.headers().contains_key(self.name) {
            let refusal = JobError::permanent(format!("the header `{}` is missing", self.name));
            let refused: Ready<_> = ready(Err(refusal.into_boxed()));
            return Box::pin(refused);
        }

        let result = self.inner.call(request);
        Box::pin(async move { result.await.map_err(|error| error.into().into_boxed()) })
    }
}

#[tokio::main]
async fn main() -> goqueue::Result<()> {
    let queue = Queue::connect(&Config::load()?.with_driver("memory://")).await?;
    let reports = (1..=4).map(|number| BuildReport { number });
    queue.enqueue_all(reports).header("tenant", "acme").await?;
    queue.enqueue(BuildReport { number: 5 }).await?; // without the header

    let worker = Worker::builder(&queue)
        .state(Instant::now())
        .layer(from_fn(log_result)) // the first is the outermost
        .layer(RequireHeaderLayer("tenant"))
        // 3. A layer from tower: two jobs per 300 ms, for the whole worker.
        .layer(RateLimitLayer::new(2, Duration::from_millis(300)))
        .build()?;
    worker.drain().await?;
    Ok(())
}
