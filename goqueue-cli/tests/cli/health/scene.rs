//! A backend on virtual time, and the three ways to ask for its health.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use axum::{body::Body, http::Request};
use goqueue::{
    WorkerBuilder,
    log::{Log, MemoryLog},
    memory::MemoryDriver,
    prelude::*,
    serve::Probes,
    web::{Access, Dashboard, Right},
};
use goqueue_report::problems::{LogSource, Overview, Problems};
use tower::Service;

use super::service::{Dependency, Fault, Mail, Process, pass};

pub(super) struct Scene {
    pub(super) queue: Queue,
    pub(super) log: Log,
    pub(super) dependency: Arc<Dependency>,
    dashboard: Dashboard,
    probes: Probes,
}

impl Scene {
    /// The seed decides the ids, and where in its minute the scene begins.
    pub(super) fn new(seed: u64) -> Self {
        let start = UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seed % 60);
        goqueue_core::system::simulate(seed, start);

        let queue = Queue::new(MemoryDriver::default());
        let log = Log::new(MemoryLog::new());
        Self {
            dashboard: Dashboard::new(&queue, Access::by(|_| Right::Change)).with_log(&log),
            probes: Probes::new(&queue).with_log(&log),
            dependency: Arc::default(),
            queue,
            log,
        }
    }

    pub(super) fn worker(
        &self,
        configure: impl Fn(WorkerBuilder) -> WorkerBuilder + Send + 'static,
    ) -> Process {
        Process::start(self.queue.driver(), &self.dependency, configure)
    }

    pub(super) fn fail(&self, fault: Fault) {
        self.dependency.set(Some(fault));
    }

    pub(super) fn fix(&self) {
        self.dependency.set(None);
    }

    pub(super) async fn enqueue(&self, jobs: usize, mail: Mail) {
        self.queue.enqueue_all(vec![mail; jobs]).await.unwrap();
    }

    /// Enqueues so many jobs every ten seconds.
    pub(super) fn keep_enqueuing(&self, jobs: usize, mail: Mail) {
        let queue = self.queue.clone();
        tokio::spawn(async move {
            loop {
                queue.enqueue_all(vec![mail; jobs]).await.unwrap();
                pass(10).await;
            }
        });
    }

    pub(super) async fn page(&self) -> String {
        let reply = self.dashboard.clone().call(get("/")).await.unwrap();
        text(Body::new(reply.into_body())).await
    }

    /// Returns the kind of each box on the first page.
    pub(super) async fn kinds_on_page(&self) -> Vec<String> {
        let page = self.page().await;
        assert!(!page.contains("Not everything was checked"), "{page}");
        values_after(&page, "data-kind=\"")
    }

    /// Returns what `goqueue queues` and `goqueue doctor` print. No other process sees this
    /// backend.
    pub(super) async fn found(&self) -> Problems {
        let log = LogSource::given(&self.log);
        let overview = Overview::read_quickly(&self.queue, None, &log);
        overview.await.unwrap().found
    }

    /// Returns the kinds for which the gauge is not 0.
    pub(super) async fn kinds_in_gauge(&self) -> BTreeSet<String> {
        let metrics = scrape(&self.probes).await;
        let series = Vec::from_iter(
            metrics
                .lines()
                .filter(|line| line.starts_with("goqueue_problems{")),
        );
        assert!(!series.is_empty(), "{metrics}");

        let raised = series.into_iter().filter(|line| !line.ends_with(" 0"));
        raised
            .flat_map(|line| values_after(line, "kind=\""))
            .collect()
    }
}

pub(super) async fn scrape(probes: &Probes) -> String {
    let reply = probes.clone().call(get("/metrics")).await.unwrap();
    text(reply.into_body()).await
}

fn get(path: &str) -> Request<Body> {
    Request::get(path).body(Body::empty()).unwrap()
}

async fn text(body: Body) -> String {
    let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    String::from_utf8(bytes.into()).unwrap()
}

fn values_after(text: &str, start: &str) -> Vec<String> {
    let rests = text.split(start).skip(1);
    rests
        .map(|rest| rest.split('"').next().unwrap().into())
        .collect()
}
