//! Batches compared with plain jobs, the latency of a chain, and the cost of waiting workflows.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use goqueue::{BatchState, prelude::*};
use sqlx::{Connection, PgConnection};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    child, measures,
    process::peak_resident_mb,
    report::{self, Figure, Target},
    sample::{Failure, Meter, SAMPLES, percentile, round},
    servers,
    work::{Noop, Timed, Told},
};

const PROCESSES: usize = 4;
const PAYLOAD: usize = 100;
const LINKS: u32 = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The backend
    #[arg(value_parser = ["redis", "postgres"])]
    backend: String,
    /// The number of members
    #[arg(long, default_value_t = 1_000_000)]
    jobs: usize,
    /// The number of workflows that wait beside plain jobs
    #[arg(long, default_value_t = 100_000)]
    waiting: usize,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

impl Options {
    pub(crate) fn service(&self) -> &'static str {
        if self.backend == "redis" {
            "redis"
        } else {
            "postgres"
        }
    }
}

pub(crate) async fn run(options: Options) -> Result<Vec<Figure>, Failure> {
    let Options {
        backend,
        jobs,
        waiting,
        rounds,
    } = options;
    let url = if backend == "redis" {
        servers::redis().await?.0
    } else {
        servers::postgres().await?
    };
    let queue = Queue::connect_url(&url).await?;
    let (mut links, mut plains, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..SAMPLES.div_ceil(LINKS as usize) {
        links.push(link(&queue).await?);
    }
    for _ in 0..rounds {
        let (plain, members) = (
            plain(&queue, &url, jobs).await?,
            members(&queue, &url, jobs).await?,
        );
        println!(
            "{jobs} jobs, enqueued and drained: {plain:.0} jobs/s plain, {members:.0} as a batch"
        );
        plains.push(plain);
        ratios.push(plain / members);
    }
    let mut figures = vec![
        Figure::with_target(
            format!("{backend}: a link of a chain"),
            "ms",
            percentile(&links, 0.5),
            Target::AtMost(10.0),
        ),
        Figure::with_target(
            format!("{backend}: time of a batch"),
            "x plain jobs",
            percentile(&ratios, 0.5),
            // The end of each member is stored before the member is settled.
            Target::AtMost(2.0),
        ),
        Figure::plain(
            format!("{backend}: peak memory of the producer"),
            "MB",
            peak_resident_mb().unwrap_or(f64::NAN),
        ),
    ];
    figures.last().into_iter().for_each(report::print);
    if backend == "postgres" {
        let (name, commits) = (
            "postgres: a workflow of three jobs",
            commits(&queue, &url).await?,
        );
        figures.push(Figure::with_target(
            name,
            "commits",
            commits,
            Target::AtMost(6.0),
        ));
    }
    batch(&queue, jobs).await?;
    figures.extend(child::resident(&backend, &url).await?);

    let flows = stream::iter(0..waiting).map(|_| {
        let mut flow = queue.workflow("waiting");
        let first = flow.add("first", Noop::of(PAYLOAD)).queue("unserved").id();
        flow.add("second", Noop::of(PAYLOAD)).after(first);
        flow.enqueue()
    });
    flows
        .buffer_unordered(32)
        .map_ok(drop)
        .try_collect::<()>()
        .await?;
    let beside = percentile(&plains, 0.5) / plain(&queue, &url, jobs).await?;
    figures.push(Figure::plain(
        format!("{backend}: time of plain jobs beside {waiting} workflows"),
        "x before",
        beside,
    ));
    figures.last().into_iter().for_each(report::print);
    Ok(figures)
}

async fn batch(queue: &Queue, jobs: usize) -> goqueue::Result<goqueue::Batch> {
    queue
        .batch("bench")
        .enqueue_all((0..jobs).map(|_| Noop::of(PAYLOAD)))
        .await
}

/// Returns the rate of enqueueing and draining plain jobs.
async fn plain(queue: &Queue, url: &str, jobs: usize) -> Result<f64, Failure> {
    let part = || async {
        let meter = Meter::start();
        measures::bulk(queue, jobs, PAYLOAD).await?;
        child::drain(url, PROCESSES).await?;
        Ok::<_, Failure>(meter.stop(jobs))
    };
    Ok(round(part).await?.rate())
}

/// Returns the rate of enqueueing and draining the members of a batch.
async fn members(queue: &Queue, url: &str, jobs: usize) -> Result<f64, Failure> {
    let part = || async {
        let meter = Meter::start();
        let batch = batch(queue, jobs).await?;
        child::drain(url, PROCESSES).await?;
        let (sample, status) = (meter.stop(jobs), batch.status().await?);
        if (status.state, status.succeeded) != (BatchState::Succeeded, jobs as u64) {
            return Err(format!("expected {jobs} members to succeed, got {status:?}").into());
        }
        Ok::<_, Failure>(sample)
    };
    Ok(round(part).await?.rate())
}

/// Returns the transactions for each of many chains of three jobs, which one caller creates and one worker then drains.
async fn commits(queue: &Queue, url: &str) -> Result<f64, Failure> {
    const WORKFLOWS: u32 = 3_000;
    let count = async || {
        let mut connection = PgConnection::connect(url).await?;
        let query = sqlx::query_scalar(include_str!("postgres/transactions.sql"));
        Ok::<f64, Failure>(query.fetch_one(&mut connection).await?)
    };
    // An idle connection reports its transactions within ten seconds.
    let reported = || sleep(Duration::from_secs(11));
    reported().await;
    let before = count().await?;
    for _ in 0..WORKFLOWS {
        let mut flow = queue.workflow("three");
        let first = flow.add("a", Noop::of(PAYLOAD)).id();
        let second = flow.add("b", Noop::of(PAYLOAD)).after(first).id();
        flow.add("c", Noop::of(PAYLOAD)).after(second);
        flow.enqueue().await?;
    }
    let drained = measures::drain(queue, 100).await?;
    if drained.jobs() != 3 * WORKFLOWS as usize {
        return Err(format!(
            "expected 3 jobs of each workflow to run, got {} in all",
            drained.jobs()
        )
        .into());
    }
    println!(
        "workflows of three jobs, drained: {:.0} jobs/s",
        drained.rate()
    );
    reported().await;
    Ok((count().await? - before) / f64::from(WORKFLOWS))
}

/// Returns the milliseconds from the start of one job of a chain to that of the next.
async fn link(queue: &Queue) -> Result<f64, Failure> {
    let mut flow = queue.workflow("chain");
    let mut last = flow.add("0", Timed::of(PAYLOAD)).id();
    for number in 1..=LINKS {
        last = flow
            .add(number.to_string(), Timed::of(PAYLOAD))
            .after(last)
            .id();
    }
    let flow = flow.enqueue().await?;
    let ((told, mut starts), mut times) = (mpsc::unbounded_channel(), Vec::new());
    let all_started = async {
        for _ in 0..=LINKS {
            times.extend(starts.recv().await);
        }
    };
    Worker::builder(queue)
        .state::<Told>(told)
        .build()?
        .run_until(all_started)
        .await?;
    flow.wait(Duration::ZERO).await?;
    Ok(((times[LINKS as usize] - times[0]) / LINKS).as_secs_f64() * 1e3)
}
