//! The measurements of durable drivers.

use std::time::Duration;

use futures_util::future::try_join_all;
use goqueue::{QueueName, RetryPolicy, prelude::*};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::{
    sample::{Failure, Meter, Sample, round},
    work::{FailOnce, Noop, Timed, Told, have_run, ran},
};

/// The number of jobs per bulk call.
pub(crate) const BULK: usize = 1_000;
/// The concurrency of a draining worker.
pub(crate) const CONCURRENCY: usize = 100;
/// The pause before each job of a latency measurement.
pub(crate) const REST: Duration = Duration::from_millis(20);
/// A pause that is too short for the processor to enter a sleep state.
pub(crate) const SHORT_REST: Duration = Duration::from_millis(1);

/// Measures tasks that run at the same time. `work` gets the number of jobs of each.
pub(crate) async fn by_callers<F>(
    callers: usize,
    jobs: usize,
    work: impl Fn(usize) -> F,
) -> Result<Sample, Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let meter = Meter::start();
    let each = jobs / callers;
    let tasks = (0..callers).map(|_| tokio::spawn(work(each)));
    for result in try_join_all(tasks).await? {
        result?;
    }
    Ok(meter.stop(each * callers))
}

/// Splits a number of jobs into batches, of which the last may be smaller.
pub(crate) fn batches(jobs: usize, most: usize) -> impl Iterator<Item = usize> {
    (0..jobs)
        .step_by(most)
        .map(move |done| most.min(jobs - done))
}

/// Calls `enqueue_all` in batches of 1,000.
pub(crate) async fn bulk(queue: &Queue, jobs: usize, payload: usize) -> Result<Sample, Failure> {
    bulk_in(queue, jobs, payload, BULK).await
}

/// Calls `enqueue_all` in batches.
pub(crate) async fn bulk_in(
    queue: &Queue,
    jobs: usize,
    payload: usize,
    batch: usize,
) -> Result<Sample, Failure> {
    let meter = Meter::start();
    for some in batches(jobs, batch) {
        queue
            .enqueue_all((0..some).map(|_| Noop::of(payload)))
            .await?;
    }
    Ok(meter.stop(jobs))
}

/// Drains the queue with one worker. It reserves nothing ahead, so that jobs with and without an option get claims of one size.
pub(crate) async fn drain(queue: &Queue, concurrency: usize) -> Result<Sample, Failure> {
    let worker = Worker::builder(queue).concurrency(concurrency);
    let worker = worker.reserve_ahead(false).build()?;
    let meter = Meter::start();
    let report = worker.drain().await?;
    Ok(meter.stop(usize::try_from(report.finished)?))
}

/// Returns the rate of a round in which one worker drains backlogs of this size.
pub(crate) async fn drain_rate(queue: &Queue, jobs: usize, payload: usize) -> Result<f64, Failure> {
    let part = || async {
        bulk(queue, jobs, payload).await?;
        drain(queue, CONCURRENCY).await
    };
    Ok(round(part).await?.rate())
}

/// Runs a worker until it has completed at least `jobs` of a longer queue.
pub(crate) async fn run_some(queue: &Queue, jobs: usize) -> Result<Sample, Failure> {
    let worker = Worker::builder(queue).concurrency(CONCURRENCY).build()?;
    let before = ran();
    let meter = Meter::start();
    let mut sample = None;
    worker
        .run_until(async {
            have_run(before, jobs).await;
            sample = Some(meter.stop(ran() - before));
        })
        .await?;
    sample.ok_or_else(|| "the worker stopped early".into())
}

/// Runs jobs that fail once and succeed a millisecond later, from the first start to the last end.
pub(crate) async fn fail_once(
    queue: &Queue,
    jobs: usize,
    payload: usize,
) -> Result<Sample, Failure> {
    for some in batches(jobs, BULK) {
        let batch = (0..some).map(|_| FailOnce::of(payload));
        queue.enqueue_all(batch).await?;
    }
    let worker = Worker::builder(queue)
        .concurrency(CONCURRENCY)
        .retry(RetryPolicy::constant(Duration::from_millis(1)))
        .build()?;
    let handle = worker.handle();
    let meter = Meter::start();
    let mut sample = None;
    worker
        .run_until(async {
            while handle.stats().succeeded < jobs as u64 {
                sleep(Duration::from_millis(1)).await;
            }
            sample = Some(meter.stop(jobs));
        })
        .await?;
    sample.ok_or_else(|| "the worker stopped early".into())
}

/// Measures the latency from the enqueue call to the handler in milliseconds. Jobs are enqueued through
/// `producer` and run by an idle worker on `consumer`, with a pause of `rest` before each.
pub(crate) async fn latencies(
    producer: &Queue,
    consumer: &Queue,
    samples: usize,
    payload: usize,
    rest: Duration,
) -> Result<Vec<f64>, Failure> {
    let (told, mut ran): (Told, _) = mpsc::unbounded_channel();
    let worker = Worker::builder(consumer)
        .concurrency(CONCURRENCY)
        .state(told)
        .build()?;
    let mut all = Vec::with_capacity(samples);
    let mut failure = None;
    worker
        .run_until(async {
            for _ in 0..samples {
                sleep(rest).await;
                let start = Instant::now();
                if let Err(error) = producer.enqueue(Timed::of(payload)).await {
                    failure = Some(error);
                    return;
                }
                let Some(end) = ran.recv().await else { return };
                all.push(end.saturating_duration_since(start).as_secs_f64() * 1e3);
            }
        })
        .await?;
    match failure {
        Some(error) => Err(error.into()),
        None => Ok(all),
    }
}

/// Promotes jobs that are due at the same time, with maintenance calls only.
pub(crate) async fn promote(queue: &Queue, jobs: usize, payload: usize) -> Result<Sample, Failure> {
    const DELAY: Duration = Duration::from_secs(4);
    let names = [QueueName::new("default")?];
    for some in batches(jobs, BULK) {
        let batch = (0..some).map(|_| Noop::of(payload));
        queue.enqueue_all(batch).delay(DELAY).await?;
    }
    sleep(DELAY).await;
    let mut promoted = 0;
    let meter = Meter::start();
    while promoted < jobs as u64 {
        promoted += queue.driver().maintain(&names).await?.promoted;
    }
    Ok(meter.stop(jobs))
}

/// Measures the duration of an enqueue call without a waiting worker in milliseconds, with a pause of
/// `rest` before each.
pub(crate) async fn calls(
    queue: &Queue,
    samples: usize,
    payload: usize,
    rest: Duration,
) -> Result<Vec<f64>, Failure> {
    let mut all = Vec::with_capacity(samples);
    for _ in 0..samples {
        sleep(rest).await;
        let start = Instant::now();
        queue.enqueue(Noop::of(payload)).await?;
        all.push(start.elapsed().as_secs_f64() * 1e3);
    }
    Ok(all)
}
