//! The benchmark of the in-process driver.

use std::time::Duration;

use goqueue::{
    WorkerBuilder,
    memory::MemoryDriver,
    middleware::{self, JobRequest, Next, from_fn},
    prelude::*,
};
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::{
    measures,
    process::{cpu_time, peak_resident_mb},
    report::{self, Runs},
    sample::{Failure, Meter, Sample, round},
    work::Noop,
};

/// How long an idle worker is measured.
const IDLE: Duration = Duration::from_secs(10);
/// The backlog during the memory measurement. It is small, so that the worker dominates the result.
const SMALL_BACKLOG: usize = 1_000;
/// The number of layers in the middleware measurement, high enough to exceed the noise.
const LAYERS: usize = 10;

/// The size of a payload, in bytes of JSON.
const PAYLOAD: usize = 100;

pub(crate) async fn run(jobs: usize, rounds: usize) -> Result<(), Failure> {
    println!(
        "memory driver, no-op jobs with a 100-byte payload, {jobs} jobs, median of {rounds}\n"
    );
    // Measure memory first, before a large queue has increased it.
    resident(jobs).await?;
    idle().await?;
    enqueueing(jobs, rounds).await?;
    draining(jobs, rounds).await?;
    layers(jobs, rounds).await?;
    default_stack(jobs, rounds).await
}

async fn resident(jobs: usize) -> Result<(), Failure> {
    let queue = Queue::new(MemoryDriver::new());
    for _ in 0..jobs / SMALL_BACKLOG {
        measures::bulk(&queue, SMALL_BACKLOG, PAYLOAD).await?;
        worker(&queue, 100).build()?.drain().await?;
    }
    if let Some(peak) = peak_resident_mb() {
        report::figure(
            "resident memory, draining at concurrency 100",
            peak,
            "MB",
            25.0,
        );
    }
    Ok(())
}

async fn idle() -> Result<(), Failure> {
    let queue = Queue::new(MemoryDriver::new());
    let worker = worker(&queue, 100).build()?;
    let before = cpu_time();
    worker.run_until(tokio::time::sleep(IDLE)).await?;
    if let (Some(before), Some(after)) = (before, cpu_time()) {
        let percent = (after - before).as_secs_f64() / IDLE.as_secs_f64() * 100.0;
        report::figure("processor time, idle worker", percent, "% core", 0.5);
    }
    Ok(())
}

async fn enqueueing(jobs: usize, rounds: usize) -> Result<(), Failure> {
    let mut by_callers: Vec<(usize, Runs)> = [1, 10, 100]
        .into_iter()
        .map(|callers| (callers, Runs::default()))
        .collect();
    let mut bulk = Runs::default();
    for _ in 0..rounds {
        for (callers, runs) in &mut by_callers {
            runs.add(round(|| enqueue_singly(*callers, jobs)).await?);
        }
        let part =
            || async { measures::bulk(&Queue::new(MemoryDriver::new()), jobs, PAYLOAD).await };
        bulk.add(round(part).await?);
    }
    for (callers, runs) in &by_callers {
        report::rate(
            &format!("enqueue, {callers} callers awaiting each"),
            runs,
            None,
        );
    }
    report::rate("enqueue_all in thousands", &bulk, None);
    Ok(())
}

async fn enqueue_singly(callers: usize, jobs: usize) -> Result<Sample, Failure> {
    let queue = Queue::new(MemoryDriver::new());
    let caller = |each| {
        let queue = queue.clone();
        async move {
            for _ in 0..each {
                queue.enqueue(Noop::of(PAYLOAD)).await?;
            }
            Ok(())
        }
    };
    measures::by_callers(callers, jobs, caller).await
}

async fn draining(jobs: usize, rounds: usize) -> Result<(), Failure> {
    let mut by_concurrency: Vec<(usize, Runs)> = [1, 10, 100]
        .into_iter()
        .map(|concurrency| (concurrency, Runs::default()))
        .collect();
    for _ in 0..rounds {
        for (concurrency, runs) in &mut by_concurrency {
            runs.add(drain(jobs, |queue| worker(queue, *concurrency)).await?);
        }
    }
    for (concurrency, runs) in &by_concurrency {
        // Runners, fetcher and settler share two cores.
        let target = (*concurrency == 100).then_some(230_000.0);
        report::rate(&format!("drain, concurrency {concurrency}"), runs, target);
    }
    Ok(())
}

async fn layers(jobs: usize, rounds: usize) -> Result<(), Failure> {
    let (mut bare, mut layered) = (Runs::default(), Runs::default());
    for _ in 0..rounds {
        bare.add(drain(jobs, |queue| worker(queue, 100)).await?);
        let with_layers = |queue: &Queue| {
            (0..LAYERS).fold(worker(queue, 100), |worker, _| {
                worker.layer(from_fn(pass_on))
            })
        };
        layered.add(drain(jobs, with_layers).await?);
    }
    let per_job = |runs: &Runs| 1e6 / runs.median();
    let cost = (per_job(&layered) - per_job(&bare)) / LAYERS as f64;
    report::figure("one empty middleware layer", cost, "us/job", 1.0);
    Ok(())
}

/// Measures the trace, log, metrics, deadline and catch-panic layers together, with a tracing subscriber
/// that stores its spans and a Prometheus recorder. Runs last, because both are installed for the whole
/// process.
async fn default_stack(jobs: usize, rounds: usize) -> Result<(), Failure> {
    let recorder = PrometheusBuilder::new().build_recorder();
    let figures = recorder.handle();
    let is_listening = tracing::subscriber::set_global_default(tracing_subscriber::registry())
        .is_ok()
        && metrics::set_global_recorder(recorder).is_ok();
    assert!(is_listening, "this process has no other subscriber");

    let (mut bare, mut full, mut counted) = (Runs::default(), Runs::default(), 0);
    for _ in 0..rounds {
        bare.add(drain(jobs, |queue| worker(queue, 100)).await?);
        let stack = |queue: &Queue| middleware::default_stack(worker(queue, 100));
        let sample = drain(jobs, stack).await?;
        full.add(sample);
        counted += sample.jobs();
        figures.run_upkeep();
    }
    let runs = format!("outcome=\"succeeded\"}} {counted}");
    assert!(
        figures.render().contains(&runs),
        "the metrics count every run"
    );
    let per_job = |runs: &Runs| 1e6 / runs.median();
    let cost = per_job(&full) - per_job(&bare);
    report::figure("full default stack", cost, "us/job", 5.0);
    Ok(())
}

async fn pass_on(request: JobRequest, next: Next) -> JobResult {
    next.run(request).await
}

/// Returns a round of drains.
async fn drain(jobs: usize, worker: impl Fn(&Queue) -> WorkerBuilder) -> Result<Sample, Failure> {
    round(|| async {
        let queue = Queue::new(MemoryDriver::new());
        measures::bulk(&queue, jobs, PAYLOAD).await?;
        let (worker, meter) = (worker(&queue).build()?, Meter::start());
        let report = worker.drain().await?;
        assert_eq!(report.finished, jobs as u64, "every job runs once");
        Ok(meter.stop(jobs))
    })
    .await
}

fn worker(queue: &Queue, concurrency: usize) -> WorkerBuilder {
    Worker::builder(queue).concurrency(concurrency)
}
