//! The benchmark of a driver for an SQL database, compared with bare statements and other queues.

use std::time::Duration;

use goqueue::prelude::*;

use crate::{
    backend::{Amount, Backend, Baseline, Part, is_in},
    child, contest,
    measures::{self, CONCURRENCY, REST, SHORT_REST},
    report::{self, Figure, Target},
    sample::{Failure, percentile, round},
    series,
};

/// The number of jobs in the size measurement.
const PENDING: usize = 100_000;

/// A database.
pub(crate) trait Sql: Baseline {
    /// The name in the results.
    const NAME: &'static str;
    const TARGETS: Targets;

    /// Returns the number of statements that the server has run, or `None` if there is no server.
    async fn statements(&self) -> Result<Option<f64>, Failure>;

    /// Returns the size of the jobs with their indexes, in bytes.
    async fn bytes(&self) -> Result<f64, Failure>;
}

/// The targets of the measurements. Times are medians in milliseconds.
pub(crate) struct Targets {
    pub(crate) one_caller: &'static [Target],
    pub(crate) many_callers: &'static [Target],
    pub(crate) bulk: &'static [Target],
    pub(crate) drain: &'static [Target],
    /// The maximum from enqueue to handler, given the duration of an enqueue call.
    pub(crate) latency: fn(f64) -> f64,
    /// The maximum from enqueue to handler in another process.
    pub(crate) latency_across: f64,
    /// The maximum number of statements of an idle worker per second.
    pub(crate) idle: f64,
}

/// Runs the selected parts, or all if `only` is empty.
pub(crate) async fn run<D: Sql>(
    database: &Backend<D>,
    amount: Amount,
    only: &[Part],
) -> Result<Vec<Figure>, Failure> {
    let mut figures = Vec::new();
    if is_in(Part::Rates, only) {
        figures.extend(rates(database, amount).await?);
    }
    if is_in(Part::Latency, only) {
        figures.extend(latency(database, amount).await?);
    }
    if is_in(Part::Idle, only) {
        figures.extend(idle(database).await?);
    }
    if is_in(Part::FailOnce, only) {
        figures.push(fail_once(database, amount).await?);
    }
    if is_in(Part::Memory, only) {
        figures.extend(memory(database, amount).await?);
    }
    if is_in(Part::Plots, only) {
        series::plots(D::NAME, database, amount).await?;
    }
    Ok(figures)
}

/// Runs the measurements in alternating rounds.
async fn rates<D: Sql>(database: &Backend<D>, amount: Amount) -> Result<Vec<Figure>, Failure> {
    let Targets {
        one_caller,
        many_callers,
        bulk,
        drain,
        ..
    } = D::TARGETS;
    contest::run(database, amount, [one_caller, many_callers, bulk, drain]).await
}

/// Measures the latency from enqueue to handler with an idle worker, within one driver and across two
/// independent drivers, which behave like two processes.
async fn latency<D: Sql>(database: &Backend<D>, amount: Amount) -> Result<Vec<Figure>, Failure> {
    let samples = 100 * amount.rounds;
    let (name, queue, payload) = (D::NAME, &database.queue, amount.payload);
    database.baseline.empty().await?;
    let other = Queue::connect_url(&database.url).await?;
    let across = measures::latencies(&other, queue, samples / 2, payload, REST).await?;
    let mut figures = vec![
        Figure::with_target(
            format!("{name}: idle latency across processes, p50"),
            "ms",
            percentile(&across, 0.5),
            Target::AtMost(D::TARGETS.latency_across),
        ),
        plain(
            format!("{name}: the same across, p99"),
            percentile(&across, 0.99),
        ),
    ];
    other.driver().close().await?;
    for rest in [REST, SHORT_REST] {
        let within = measures::latencies(queue, queue, samples, payload, rest).await?;
        let calls = measures::calls(queue, samples, payload, rest).await?;
        let call = percentile(&calls, 0.5);
        let after = format!("{name}: idle latency after a rest of {rest:?}");
        figures.extend([
            plain(format!("{after}: the enqueue call alone, p50"), call),
            plain(format!("{after}, p99"), percentile(&within, 0.99)),
            Figure::with_target(
                format!("{after}, p50"),
                "ms",
                percentile(&within, 0.5),
                Target::AtMost((D::TARGETS.latency)(call)),
            ),
        ]);
        database.baseline.empty().await?;
    }
    Ok(figures)
}

/// Prints and returns a time without a target.
fn plain(name: String, milliseconds: f64) -> Figure {
    let figure = Figure::plain(name, "ms", milliseconds);
    report::print(&figure);
    figure
}

async fn fail_once<D: Sql>(database: &Backend<D>, amount: Amount) -> Result<Figure, Failure> {
    let mut rates = Vec::new();
    for _ in 0..amount.rounds {
        database.baseline.empty().await?;
        let part = || measures::fail_once(&database.queue, amount.jobs, amount.payload);
        rates.push(round(part).await?.rate());
    }
    database.baseline.empty().await?;
    Ok(Figure::with_target(
        format!("{}: fail once, then succeed", D::NAME),
        "jobs/s",
        percentile(&rates, 0.5),
        // Each job is claimed and settled twice.
        Target::AtLeast(4_000.0),
    ))
}

/// Measures the bytes per pending job and the memory of a draining worker.
async fn memory<D: Sql>(database: &Backend<D>, amount: Amount) -> Result<Vec<Figure>, Failure> {
    database.baseline.empty().await?;
    let before = database.baseline.bytes().await?;
    measures::bulk(&database.queue, PENDING, amount.payload).await?;
    let after = database.baseline.bytes().await?;
    let mut figures = vec![Figure::with_target(
        format!("{}: storage of a pending job", D::NAME),
        "bytes",
        (after - before) / PENDING as f64,
        // The payload, the envelope and the entries of the indexes.
        Target::AtMost(450.0),
    )];
    let jobs = 10 * amount.jobs;
    measures::bulk(&database.queue, jobs - PENDING.min(jobs), amount.payload).await?;
    figures.extend(child::resident(D::NAME, &database.url).await?);
    database.baseline.empty().await?;
    Ok(figures)
}

/// Measures the statements of an idle worker.
async fn idle<D: Sql>(database: &Backend<D>) -> Result<Option<Figure>, Failure> {
    const WATCHED: Duration = Duration::from_secs(10);
    if database.baseline.statements().await?.is_none() {
        return Ok(None);
    }
    let worker = Worker::builder(&database.queue)
        .concurrency(CONCURRENCY)
        .build()?;
    let handle = worker.handle();
    let running = tokio::spawn(worker.run_until(std::future::pending()));
    tokio::time::sleep(Duration::from_secs(2)).await;
    let before = database.baseline.statements().await?;
    tokio::time::sleep(WATCHED).await;
    let after = database.baseline.statements().await?;
    handle.shutdown();
    running.await??;
    let (Some(before), Some(after)) = (before, after) else {
        return Ok(None);
    };
    // One of the statements is the measurement.
    Ok(Some(Figure::with_target(
        format!("{}: commands or statements", D::NAME),
        "a second",
        (after - before - 1.0) / WATCHED.as_secs_f64(),
        Target::AtMost(D::TARGETS.idle),
    )))
}
