//! Lookups and counts beside a backlog.

use std::time::Duration;

use goqueue::{JobId, QueueName, prelude::*};
use tokio::time::Instant;

use super::{PAYLOAD, Setup};
use crate::{
    measures, report,
    sample::{Failure, SAMPLES, percentile},
    work::Noop,
};

/// Returns the median duration of calls in milliseconds.
async fn millis<T>(calls: Vec<impl Future<Output = goqueue::Result<T>>>) -> Result<f64, Failure> {
    let mut all = Vec::new();
    for call in calls {
        let began = Instant::now();
        call.await?;
        all.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(percentile(&all, 0.5))
}

pub(super) async fn lookups(setup: &Setup) -> Result<(), Failure> {
    let queue = setup.empty_queue().await?;
    let short = lookups_beside(&queue, setup.jobs / 10, SAMPLES).await?;
    queue.driver().close().await?;
    let queue = setup.empty_queue().await?;
    let long = lookups_beside(&queue, setup.jobs, SAMPLES).await?;
    for ((name, long), (_, short)) in long.into_iter().zip(short) {
        report::figure(&name, "ms", long);
        report::figure(name, "x that at a tenth", long / short);
    }
    counts_of(&queue, SAMPLES).await
}

/// Measures calls for jobs that are spread over a backlog.
async fn lookups_beside(
    queue: &Queue,
    backlog: usize,
    calls: usize,
) -> Result<Vec<(String, f64)>, Failure> {
    let (mut ready, mut scheduled, mut gone) = (Vec::new(), Vec::new(), Vec::new());
    let job = |id| queue.job(Noop::QUEUE, id);
    for _ in 0..calls {
        measures::bulk(queue, backlog / calls, PAYLOAD).await?;
        let enqueue = || queue.enqueue(Noop::of(PAYLOAD));
        ready.push(job(enqueue().await?.id()));
        scheduled.push(job(enqueue().delay(Duration::from_secs(3_600)).await?.id()));
        gone.push(job(JobId::new()));
    }
    // It may build an index, so it has no deadline.
    let name = QueueName::new(Noop::QUEUE)?;
    let first = millis(vec![queue.inspect()?.job(&name, JobId::new())]).await?;
    report::figure(format!("first lookup beside {backlog} jobs"), "ms", first);
    let mut times = Vec::new();
    for (state, jobs) in [("ready", ready), ("scheduled", scheduled), ("gone", gone)] {
        let (status, cancel) = jobs.iter().map(|job| (job.status(), job.cancel())).unzip();
        times.push((format!("status, {state}"), millis(status).await?));
        times.push((format!("cancel, {state}"), millis(cancel).await?));
    }
    Ok(times)
}

async fn counts_of(queue: &Queue, calls: usize) -> Result<(), Failure> {
    let (inspect, name) = (queue.inspect()?, QueueName::new(Noop::QUEUE)?);
    let quick = (0..calls).map(|_| inspect.quick_stats(&name)).collect();
    report::figure("quick counts", "ms", millis(quick).await?);
    let began = Instant::now();
    let exact = inspect.stats(&name).await?.ready;
    report::figure("exact counts", "ms", began.elapsed().as_secs_f64() * 1e3);
    let ready = inspect.quick_stats(&name).await?.stats.ready;
    report::figure(
        "quick counts",
        "x the ready jobs",
        ready as f64 / exact as f64,
    );
    Ok(())
}
