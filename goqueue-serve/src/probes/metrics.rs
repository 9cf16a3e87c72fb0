//! The text of `/metrics`.
//!
//! Each sample has a recorder of its own. So it needs no process-wide one, and a queue or group
//! that is gone leaves no gauge.

use std::{future::poll_fn, pin::pin, sync::Arc, time::Duration};

use ::metrics::{describe_gauge, gauge, set_global_recorder, with_local_recorder};
use goqueue_core::{Queue, Result, WorkerHandle};
use goqueue_middleware::{Sampler, metrics::describe};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use super::counts::{self, GROUP_BLOCKED, GROUP_HELD, GROUP_JOBS, STARTABLE, WAITING};

/// How long a sample is served again.
pub(super) const FRESH: Duration = Duration::from_secs(5);
/// The longest time for a sample. Prometheus gives up after ten seconds.
const TIMEOUT: Duration = Duration::from_secs(8);

const SECONDS: [f64; 13] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0, 120.0, 600.0, 3600.0,
];
const ATTEMPTS: [f64; 6] = [1.0, 2.0, 3.0, 5.0, 10.0, 20.0];

const COMPLETE: &str = "goqueue_sample_complete";
const CONCURRENCY: &str = "goqueue_worker_concurrency";
const ENDPOINT: &str = "goqueue_endpoint_state";
const LIMIT_CONCURRENCY: &str = "goqueue_limit_concurrency";
const LIMIT_PERMITS: &str = "goqueue_limit_permits";
const LIMIT_RATE: &str = "goqueue_limit_rate";
const LIMIT_STARTS: &str = "goqueue_limit_starts";
const LIMIT_HELD: &str = "goqueue_limit_held";

const HELP: &[(&str, &str)] = &[
    (
        COMPLETE,
        "Whether all gauges could be read from the backend, 0 or 1",
    ),
    (CONCURRENCY, "The most jobs that the worker runs at once"),
    (
        LIMIT_CONCURRENCY,
        "The most jobs that a limit lets run at once",
    ),
    (
        STARTABLE,
        "Jobs that a free worker could start now, or within half a minute under a rate",
    ),
    (WAITING, "Jobs that cannot start, by what they wait for"),
    (GROUP_JOBS, "Due and running jobs of a group"),
    (GROUP_BLOCKED, "Due jobs that wait for a place in a group"),
    (GROUP_HELD, "Whether a group is on hold, 0 or 1"),
    (LIMIT_PERMITS, "Permits of a limit that workers hold"),
    (
        LIMIT_RATE,
        "The most starts that a limit allows in its window",
    ),
    (
        LIMIT_STARTS,
        "Starts that count towards the rate of a limit",
    ),
    (LIMIT_HELD, "Whether a limit is on hold, 0 or 1"),
];

/// The last sample, with its time.
#[derive(Clone, Debug, Default)]
pub(super) struct Samples(Arc<Mutex<Option<(Instant, String)>>>);

impl Samples {
    pub(super) async fn text(
        &self,
        queue: &Queue,
        sampler: Sampler,
        worker: Option<WorkerHandle>,
    ) -> String {
        let mut last = self.0.lock().await;
        if let Some((_, text)) = last.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return text.clone();
        }

        let recorder = PrometheusBuilder::new().build_recorder();
        let mut sample = pin!(sample(queue, sampler, worker));
        poll_fn(|task| with_local_recorder(&recorder, || sample.as_mut().poll(task))).await;

        let text = recorder.handle().render();
        *last = Some((Instant::now(), text.clone()));
        text
    }
}

async fn sample(queue: &Queue, mut sampler: Sampler, worker: Option<WorkerHandle>) {
    describe();
    for (name, help) in HELP {
        describe_gauge!(*name, *help);
    }

    if let Some(worker) = worker {
        gauge!(CONCURRENCY).set(worker.concurrency() as f64);
        sampler = sampler.worker(worker);
    }

    let all = async {
        sampler.sample_worker();
        let queues = async {
            let names = queue.inspect()?.queues().await?;
            let (counts, state) =
                tokio::join!(counts::sample(queue, &names), sampler.sample_state(&names));
            counts.and(state)
        };
        let (queues, limits) = tokio::join!(queues, limits(queue));
        queues.and(limits)
    };

    let (all, ()) = tokio::join!(timeout(TIMEOUT, all), sampler.sample_problems(TIMEOUT));
    let error = match all {
        Ok(result) => result.err().map(|error| error.to_string()),
        Err(_) => Some(format!("timed out after {TIMEOUT:?}")),
    };

    gauge!(COMPLETE).set(u8::from(error.is_none()));
    if let Some(error) = error {
        tracing::warn!(%error, "failed to sample the queues");
    }
}

/// The exporter takes a backslash for an escape if it can be one, so different texts would become
/// the same label.
pub(super) fn label_of(text: &str) -> String {
    text.replace('\\', r"\\")
}

/// Returns the gauges of the worker's endpoints, which need no call.
pub(super) fn endpoints(worker: &WorkerHandle) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    with_local_recorder(&recorder, || {
        describe_gauge!(
            ENDPOINT,
            "1 for the state of an endpoint, and 0 for the others"
        );
        for endpoint in worker.endpoints() {
            for state in ["up", "down", "resting", "full"] {
                let labels = [
                    ("endpoint", label_of(&endpoint.name)),
                    ("state", state.into()),
                ];
                gauge!(ENDPOINT, &labels).set(u8::from(endpoint.state.as_str() == state));
            }
        }
    });

    recorder.handle().render()
}

async fn limits(queue: &Queue) -> Result<()> {
    if queue.state_store().is_none() {
        return Ok(());
    }

    for info in queue.limits().await? {
        let label = [("limit", info.name)];
        gauge!(LIMIT_HELD, &label).set(u8::from(info.held_until.is_some()));
        if let Some(concurrency) = info.limit.concurrency {
            gauge!(LIMIT_CONCURRENCY, &label).set(concurrency);
            gauge!(LIMIT_PERMITS, &label).set(info.permits);
        }
        if let Some(rate) = info.limit.rate {
            gauge!(LIMIT_RATE, &label).set(rate.count());
            gauge!(LIMIT_STARTS, &label).set(info.starts);
        }
    }

    Ok(())
}

/// Installs the process-wide recorder.
pub(super) fn install() -> Option<PrometheusHandle> {
    let with_buckets = || -> Result<_, BuildError> {
        PrometheusBuilder::new()
            .set_buckets(&SECONDS)?
            .set_buckets_for_metric(Matcher::Suffix("_attempts".into()), &ATTEMPTS)
    };
    // Only an empty list of buckets is an error.
    let recorder = with_buckets().ok()?.build_recorder();
    let handle = recorder.handle();

    if set_global_recorder(recorder).is_err() {
        tracing::warn!(
            "the process already has a metrics recorder, so `/metrics` lacks what it records"
        );
        return None;
    }
    describe();

    let upkeep = handle.clone();
    // Otherwise the samples of histograms pile up while no client reads them.
    tokio::spawn(async move {
        loop {
            sleep(FRESH).await;
            upkeep.run_upkeep();
        }
    });

    Some(handle)
}
