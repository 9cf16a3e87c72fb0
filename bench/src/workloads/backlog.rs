//! Lookups and counts beside a backlog.

use std::time::Duration;

use goqueue::{JobId, QueueName, prelude::*};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Kind, PAYLOAD, Setup};
use crate::{
    measures::{self, REST},
    report::{Figure, Target, print},
    sample::{Failure, SAMPLES, percentile},
    work::Noop,
};

/// The number of users who ask for the status of a job once a second.
const USERS: u32 = 100;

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

pub(super) async fn lookups(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let queue = setup.empty_queue().await?;
    let short = lookups_beside(&queue, setup.jobs / 10, SAMPLES).await?;
    queue.driver().close().await?;
    let queue = setup.empty_queue().await?;
    let long = lookups_beside(&queue, setup.jobs, SAMPLES).await?;
    let mut figures = Vec::new();
    for ((name, long), (_, short)) in long.into_iter().zip(short) {
        // Redis removes a ready job from a list, which takes a search.
        let is_linear = matches!(setup.backend, Kind::Redis) && name == "cancel, ready";
        let (most_millis, most_growth) = if is_linear { (40.0, 20.0) } else { (5.0, 2.0) };
        figures.push(Figure::with_target(
            &name,
            "ms",
            long,
            Target::AtMost(most_millis),
        ));
        figures.push(Figure::with_target(
            name,
            "x that at a tenth",
            long / short,
            Target::AtMost(most_growth),
        ));
    }
    figures.push(polling(&queue).await?);
    figures.push(counts_of(&queue, SAMPLES).await?);
    Ok(figures)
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
    print(&Figure::plain(
        format!("first lookup beside {backlog} jobs"),
        "ms",
        first,
    ));
    let mut times = Vec::new();
    for (state, jobs) in [("ready", ready), ("scheduled", scheduled), ("gone", gone)] {
        let (status, cancel) = jobs.iter().map(|job| (job.status(), job.cancel())).unzip();
        times.push((format!("status, {state}"), millis(status).await?));
        times.push((format!("cancel, {state}"), millis(cancel).await?));
    }
    Ok(times)
}

async fn polling(queue: &Queue) -> Result<Figure, Failure> {
    let alone = measures::calls(queue, SAMPLES, PAYLOAD, REST / 5).await?;
    let mut users = JoinSet::new();
    for user in 0..USERS {
        let job = queue.job(Noop::QUEUE, queue.enqueue(Noop::of(PAYLOAD)).await?.id());
        users.spawn(async move {
            sleep(Duration::from_secs(1) * user / USERS).await;
            loop {
                if let Err(error) = job.status().await {
                    return error;
                }
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    let beside = measures::calls(queue, SAMPLES, PAYLOAD, REST / 5).await?;
    if let Some(error) = users.try_join_next() {
        return Err(error?.into());
    }
    let ratio = percentile(&beside, 0.5) / percentile(&alone, 0.5);
    Ok(Figure::with_target(
        "enqueue beside 100 polling users",
        "x slower",
        ratio,
        Target::AtMost(2.0),
    ))
}

pub(super) async fn counts(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let queue = setup.empty_queue().await?;
    measures::bulk(&queue, setup.jobs, PAYLOAD).await?;
    Ok(vec![counts_of(&queue, SAMPLES).await?])
}

async fn counts_of(queue: &Queue, calls: usize) -> Result<Figure, Failure> {
    let (inspect, name) = (queue.inspect()?, QueueName::new(Noop::QUEUE)?);
    let quick = (0..calls).map(|_| inspect.quick_stats(&name)).collect();
    let quick = Figure::with_target(
        "quick counts",
        "ms",
        millis(quick).await?,
        Target::AtMost(50.0),
    );
    let began = Instant::now();
    let exact = inspect.stats(&name).await?.ready;
    print(&Figure::plain(
        "exact counts",
        "ms",
        began.elapsed().as_secs_f64() * 1e3,
    ));
    let ready = inspect.quick_stats(&name).await?.stats.ready;
    print(&Figure::plain(
        "quick counts",
        "x the ready jobs",
        ready as f64 / exact as f64,
    ));
    Ok(quick)
}
