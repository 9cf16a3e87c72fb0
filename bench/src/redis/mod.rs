//! The benchmark of the Redis driver, compared with bare scripts on the same server and other queues.

mod bare;
pub(crate) mod upgrade;

use std::time::Duration;

use goqueue::prelude::*;

use self::bare::Bare;
use crate::{
    backend::{Amount, Backend, Baseline, Part, is_in},
    child,
    contest::{self, Field, Place},
    measures::{self, CONCURRENCY, REST, SHORT_REST},
    report::{self, Figure, Target},
    sample::{Failure, Watch, percentile, round},
    series, servers,
};

/// The number of jobs in the promotion and size measurements.
const DUE: usize = 100_000;

const TARGETS: contest::Targets = [
    // The baseline encodes no envelope, and its script reads no clock and notifies no worker.
    &[Target::OfBaseline(0.5)],
    &[
        Target::OfBaseline(0.6),
        Target::TimesPeer("apalis-redis", 2.0),
    ],
    &[Target::TimesPeer("apalis-redis", 4.0)],
    &[Target::TimesPeer("apalis-redis", 1.5)],
];

pub(crate) type Redis = Backend<Bare>;

impl Redis {
    pub(crate) async fn start(field: Field) -> Result<Self, Failure> {
        let (url, server) = servers::redis().await?;
        Ok(Self {
            queue: Queue::connect_url(&url).await?,
            baseline: Bare::connect(&url, server).await?,
            url,
            place: Place::Redis { pid: server },
            field,
        })
    }
}

/// Runs the selected parts, or all if `only` is empty.
pub(crate) async fn run(
    redis: &Redis,
    amount: Amount,
    only: &[Part],
) -> Result<Vec<Figure>, Failure> {
    let mut figures = Vec::new();
    if is_in(Part::Rates, only) {
        figures.extend(contest::run(redis, amount, TARGETS).await?);
    }
    if is_in(Part::Latency, only) {
        figures.extend(latency(redis, amount).await?);
    }
    if is_in(Part::Idle, only) {
        figures.push(idle(redis).await?);
    }
    if is_in(Part::FailOnce, only) {
        figures.push(fail_once(redis, amount).await?);
    }
    if is_in(Part::Backlog, only) {
        figures.extend(backlog(redis, amount).await?);
    }
    if is_in(Part::Promotion, only) {
        figures.push(promotion(redis, amount).await?);
    }
    if is_in(Part::Memory, only) {
        figures.extend(memory(redis, amount).await?);
    }
    if is_in(Part::Plots, only) {
        series::plots("redis", redis, amount).await?;
    }
    Ok(figures)
}

/// Measures the latency from enqueue to handler with an idle worker, within one driver and across two
/// independent drivers, which behave like two processes. A bare command after the same pause shows how
/// much an idle processor adds.
async fn latency(redis: &Redis, amount: Amount) -> Result<Vec<Figure>, Failure> {
    let samples = 200 * amount.rounds;
    let queue = &redis.queue;
    let other = Queue::connect_url(&redis.url).await?;
    let mut figures = Vec::new();
    for rest in [REST, SHORT_REST] {
        let ours = measures::latencies(queue, queue, samples, amount.payload, rest).await?;
        let across = measures::latencies(&other, queue, samples, amount.payload, rest).await?;
        let ping = redis.baseline.pings(samples, rest).await?;
        let after = format!("redis: idle latency after a rest of {rest:?}");
        let ping = Figure::plain(
            format!("{after}: a bare PING, p50"),
            "ms",
            percentile(&ping, 0.5),
        );
        report::print(&ping);
        let across = Figure::plain(
            format!("{after}, across processes, p50"),
            "ms",
            percentile(&across, 0.5),
        );
        report::print(&across);
        figures.extend([
            Figure::with_target(
                format!("{after}, p50"),
                "ms",
                percentile(&ours, 0.5),
                Target::AtMost(0.3),
            ),
            Figure::with_target(
                format!("{after}, p99"),
                "ms",
                percentile(&ours, 0.99),
                Target::AtMost(1.5),
            ),
            across,
            ping,
        ]);
    }
    redis.baseline.empty().await?;
    Ok(figures)
}

async fn fail_once(redis: &Redis, amount: Amount) -> Result<Figure, Failure> {
    let mut rates = Vec::new();
    for _ in 0..amount.rounds {
        redis.baseline.empty().await?;
        let part = || measures::fail_once(&redis.queue, amount.jobs, amount.payload);
        rates.push(round(part).await?.rate());
    }
    let name = "redis: fail once, then succeed";
    Ok(Figure::with_target(
        name,
        "jobs/s",
        percentile(&rates, 0.5),
        // Each job is claimed and settled twice, and is rewritten by a script in between.
        Target::AtLeast(15_000.0),
    ))
}

/// Drains the same number of jobs from a short and a long backlog, in turns.
async fn backlog(redis: &Redis, amount: Amount) -> Result<Vec<Figure>, Failure> {
    let run = amount.jobs.min(50_000);
    let (short, long) = (10_000, 20 * amount.jobs);
    let (mut of_short, mut of_long) = (Vec::new(), Vec::new());
    for _ in 0..amount.rounds {
        for (backlog, rates) in [(short, &mut of_short), (long, &mut of_long)] {
            redis.baseline.empty().await?;
            measures::bulk(&redis.queue, backlog + run, amount.payload).await?;
            rates.push(measures::run_some(&redis.queue, run).await?.rate());
        }
    }
    redis.baseline.empty().await?;
    let ratios: Vec<f64> = of_long.iter().zip(&of_short).map(|(l, s)| l / s).collect();
    Ok(vec![Figure::with_target(
        format!("redis: drain before {} jobs", report::number(long as f64)),
        "x that before 10,000",
        percentile(&ratios, 0.5),
        Target::AtLeast(0.9),
    )])
}

/// Promotes jobs that are all due at the same time, with maintenance calls only.
async fn promotion(redis: &Redis, amount: Amount) -> Result<Figure, Failure> {
    let mut rates = Vec::new();
    for _ in 0..amount.rounds {
        redis.baseline.empty().await?;
        rates.push(
            measures::promote(&redis.queue, DUE, amount.payload)
                .await?
                .rate(),
        );
    }
    redis.baseline.empty().await?;
    Ok(Figure::with_target(
        "redis: promotion of 100,000 due jobs",
        "jobs/s",
        percentile(&rates, 0.5),
        Target::AtLeast(50_000.0),
    ))
}

/// Measures the bytes per pending job, and the memory of a draining worker.
async fn memory(redis: &Redis, amount: Amount) -> Result<Vec<Figure>, Failure> {
    redis.baseline.empty().await?;
    let before = redis.baseline.info("memory", "used_memory").await?;
    measures::bulk(&redis.queue, DUE, amount.payload).await?;
    let after = redis.baseline.info("memory", "used_memory").await?;
    let mut figures = vec![Figure::with_target(
        "redis: storage of a pending job",
        "bytes",
        (after - before) / DUE as f64,
        Target::AtMost(320.0),
    )];
    let jobs = 10 * amount.jobs;
    measures::bulk(&redis.queue, jobs - DUE.min(jobs), amount.payload).await?;
    figures.extend(child::resident("redis", &redis.url).await?);
    redis.baseline.empty().await?;
    Ok(figures)
}

/// Measures the commands of an idle worker.
async fn idle(redis: &Redis) -> Result<Figure, Failure> {
    const WATCHED: Duration = Duration::from_secs(15);
    let worker = Worker::builder(&redis.queue)
        .concurrency(CONCURRENCY)
        .build()?;
    let handle = worker.handle();
    let running = tokio::spawn(worker.run_until(std::future::pending()));
    tokio::time::sleep(Duration::from_secs(6)).await;
    let before = redis.baseline.calls().await?;
    let server = Watch::on(redis.baseline.server);
    tokio::time::sleep(WATCHED).await;
    let after = redis.baseline.calls().await?;
    let cpu = server.so_far();
    handle.shutdown();
    running.await??;
    println!("the server used {cpu:?} of processor time");
    // One of the commands is the measurement.
    Ok(Figure::with_target(
        "redis: commands or statements",
        "a second",
        (after - before - 1.0) / WATCHED.as_secs_f64(),
        Target::AtMost(3.0),
    ))
}
