//! Liveness, readiness and metrics.

mod counts;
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
use goqueue_core::{Queue, WorkerHandle, state::EndpointState};
use goqueue_middleware::Sampler;
use http::{Method, Request, StatusCode, header, request::Parts};
use metrics_exporter_prometheus::PrometheusHandle;
use tower::Service;

use self::{metrics::Samples, ping::Ping};
use crate::{
    problem::Problem,
    tokens::{Guard, Right, Tokens},
};

const PATHS: [&str; 3] = ["/live", "/ready", "/metrics"];
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A tower service for an orchestrator and for Prometheus. It shows no data of jobs.
///
/// | path | answer |
/// | --- | --- |
/// | `GET /live` | 200 unless the worker has [stalled or ended](WorkerHandle::is_live) |
/// | `GET /ready` | 200 while the backend is reachable, no endpoint of the worker is down, and no shutdown has begun |
/// | `GET /ready?exclude=endpoints` | the same whatever the endpoints do, for a process that also serves the API |
/// | `GET /metrics` | the problems, queues, limits, groups and schedules of the backend, and the load of the worker |
///
/// The first two fail with 503, and never wait for the backend. Without a worker, `/ready` has the
/// result of the last ping, and starts the next one. `/metrics` reads the backend at most every
/// five seconds.
///
/// Everyone may read `/metrics`, which has counts by the names of queues, job types, limits,
/// schedules and endpoints. The keys of groups come from jobs, and often name customers. So their
/// gauges are only there with [`tokens`](Self::tokens).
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
    sampler: Sampler,
    samples: Samples,
    /// Guards `/metrics`.
    guard: Option<Guard>,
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
            sampler: Sampler::new(queue),
            samples: Samples::default(),
            guard: None,
        }
    }

    /// Has the probes follow this worker.
    #[must_use]
    pub fn worker(mut self, worker: WorkerHandle) -> Self {
        self.worker = Some(worker);
        self
    }

    /// Makes `/metrics` ask for one of these tokens with the right `metrics` or `read`, and adds the
    /// gauges of groups to it. The other paths stay open.
    #[must_use]
    pub fn tokens(self, tokens: Tokens) -> Self {
        self.guarded(tokens.into())
    }

    pub(crate) fn guarded(mut self, guard: Guard) -> Self {
        self.guard = Some(guard);
        self
    }

    /// Has `/metrics` report the problems of this message log, in place of that of the queue's
    /// backend. Needs the Cargo feature `log`.
    #[cfg(feature = "log")]
    #[must_use]
    pub fn with_log(mut self, log: &goqueue_log::Log) -> Self {
        self.sampler = self.sampler.with_log(log);
        self
    }

    /// Installs the process-wide recorder of the `metrics` crate, and adds all that it records to
    /// `/metrics`, such as the counters of [`with_metrics`](goqueue_middleware::with_metrics). Run
    /// no [`Sampler`] then, or its gauges appear twice. Only logs a warning if the process already
    /// has a recorder.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    #[must_use]
    pub fn install_recorder(mut self) -> Self {
        self.recorder = self.recorder.or_else(metrics::install);
        self
    }

    /// Makes `/ready` fail from now on, in all clones. The shutdown of the worker does that by
    /// itself.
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

    /// The text has a line for each endpoint that takes no jobs. It omits their errors, since
    /// `/ready` needs no token.
    fn readiness(&self, counts_endpoints: bool) -> Response {
        let mut endpoints = self
            .worker
            .as_ref()
            .map_or(Vec::new(), WorkerHandle::endpoints);
        endpoints.retain(|one| one.state != EndpointState::Up);

        let is_down = endpoints
            .iter()
            .any(|one| matches!(one.state, EndpointState::Down { .. }));
        let (status, text) = if self.is_ready() && !(is_down && counts_endpoints) {
            (StatusCode::OK, "ready\n")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
        };

        let lines = endpoints
            .iter()
            .map(|one| format!("endpoint `{}` is {}\n", one.name, one.state));
        (status, text.to_owned() + &String::from_iter(lines)).into_response()
    }

    async fn scrape(self, request: &Parts) -> Result<Response, Problem> {
        if let Some(guard) = &self.guard {
            guard.check(request, Right::Metrics)?;
        }

        let worker = self.worker.clone();
        let mut text = self.samples.text(&self.queue, self.sampler, worker).await;
        if self.guard.is_none() {
            let lines = text.split_inclusive('\n');
            text = lines
                .filter(|line| !line.starts_with("goqueue_group_"))
                .collect();
        }

        text.extend(self.worker.as_ref().map(metrics::endpoints));
        text.extend(self.recorder.map(|recorder| recorder.render()));
        Ok(([(header::CONTENT_TYPE, PROMETHEUS)], text).into_response())
    }

    async fn answer(self, request: Parts) -> Response {
        match PATHS.into_iter().find(|path| *path == request.uri.path()) {
            None => StatusCode::NOT_FOUND.into_response(),
            Some(_) if request.method != Method::GET && request.method != Method::HEAD => (
                StatusCode::METHOD_NOT_ALLOWED,
                [(header::ALLOW, "GET, HEAD")],
            )
                .into_response(),
            Some("/live") if self.worker.as_ref().is_none_or(WorkerHandle::is_live) => {
                "live\n".into_response()
            }
            Some("/live") => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the worker has stalled or ended\n",
            )
                .into_response(),
            Some("/ready") => self.readiness(request.uri.query() != Some("exclude=endpoints")),
            Some(_) => self.scrape(&request).await.into_response(),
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
        let answer = self.clone().answer(request.into_parts().0);
        Box::pin(async move { Ok(answer.await) })
    }
}

impl From<Probes> for Router {
    fn from(probes: Probes) -> Self {
        let add = |router: Self, path| router.route_service(path, probes.clone());
        PATHS.into_iter().fold(Self::new(), add)
    }
}
