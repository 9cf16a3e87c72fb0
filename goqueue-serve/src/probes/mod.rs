//! Liveness, readiness and metrics.

mod metrics;
mod ping;

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use axum::{
    Router,
    response::{IntoResponse, Response},
};
use futures_util::future::BoxFuture;
use goqueue_core::{Queue, WorkerHandle};
use http::{Method, Request, StatusCode, header};
use metrics_exporter_prometheus::PrometheusHandle;
use tower::Service;

use self::{metrics::Samples, ping::Ping};

const PATHS: [&str; 3] = ["/live", "/ready", "/metrics"];
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A tower service for an orchestrator and for Prometheus. It checks no token.
///
/// | path | answer |
/// | --- | --- |
/// | `GET /live` | 200 unless the worker has [stalled or ended](WorkerHandle::is_live) |
/// | `GET /ready` | 200 while the backend is reachable and no shutdown has begun |
/// | `GET /metrics` | the queues, limits, groups and schedules of the backend, and the load of the worker |
///
/// The first two fail with 503, and never wait for the backend. Without a worker, `/ready` has the result of the last ping, and
/// starts the next one. `/metrics` reads the backend at most every five seconds.
///
/// ```
/// # fn example(queue: &goqueue_core::Queue, worker: &goqueue_core::Worker) {
/// let probes = goqueue_serve::Probes::new(queue).worker(worker.handle());
/// let app = axum::Router::new().merge(probes);
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Probes {
    queue: Queue,
    worker: Option<WorkerHandle>,
    recorder: Option<PrometheusHandle>,
    is_stopping: Arc<AtomicBool>,
    ping: Ping,
    samples: Samples,
}

impl Probes {
    /// Creates the probes of a process without a worker.
    #[must_use]
    pub fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            worker: None,
            recorder: None,
            is_stopping: Arc::default(),
            ping: Ping::default(),
            samples: Samples::default(),
        }
    }

    /// Has the probes follow this worker.
    #[must_use]
    pub fn worker(mut self, worker: WorkerHandle) -> Self {
        self.worker = Some(worker);
        self
    }

    /// Installs the process-wide recorder of the `metrics` crate, and adds all that it records to `/metrics`, such as the
    /// counters of [`with_metrics`](goqueue_middleware::with_metrics). Run no [`Sampler`](goqueue_middleware::Sampler) then,
    /// or its gauges appear twice. Only logs a warning if the process already has a recorder.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    #[must_use]
    pub fn install_recorder(mut self) -> Self {
        self.recorder = self.recorder.or_else(metrics::install);
        self
    }

    /// Makes `/ready` fail from now on, in all clones. The shutdown of the worker does that by itself.
    pub fn begin_shutdown(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    fn is_ready(&self) -> bool {
        !self.is_stopping.load(Relaxed)
            && match &self.worker {
                Some(worker) => worker.is_ready(),
                None => self.ping.has_succeeded(&self.queue),
            }
    }

    async fn answer(self, method: Method, path: Option<&str>) -> Response {
        let check = |is_good, good, bad| match is_good {
            true => (StatusCode::OK, good).into_response(),
            false => (StatusCode::SERVICE_UNAVAILABLE, bad).into_response(),
        };
        match path {
            None => StatusCode::NOT_FOUND.into_response(),
            Some(_) if method != Method::GET && method != Method::HEAD => (
                StatusCode::METHOD_NOT_ALLOWED,
                [(header::ALLOW, "GET, HEAD")],
            )
                .into_response(),
            Some("/live") => {
                let is_live = self.worker.as_ref().is_none_or(WorkerHandle::is_live);
                check(is_live, "live\n", "the worker has stalled or ended\n")
            }
            Some("/ready") => check(self.is_ready(), "ready\n", "not ready\n"),
            Some(_) => {
                let mut text = self.samples.text(&self.queue, self.worker).await;
                text.extend(self.recorder.map(|recorder| recorder.render()));
                ([(header::CONTENT_TYPE, PROMETHEUS)], text).into_response()
            }
        }
    }
}

impl<B> Service<Request<B>> for Probes {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let path = PATHS.into_iter().find(|path| *path == request.uri().path());
        let answer = self.clone().answer(request.method().clone(), path);
        Box::pin(async move { Ok(answer.await) })
    }
}

impl From<Probes> for Router {
    fn from(probes: Probes) -> Self {
        let add = |router: Self, path| router.route_service(path, probes.clone());
        PATHS.into_iter().fold(Self::new(), add)
    }
}
