//! PostgreSQL with finished jobs kept: the drain beside River and beside millions of entries,
//! searches among those, and the size of the tables at their retention.

use goqueue::{JobId, prelude::*};
use sqlx::{Connection, Executor, PgConnection};
use tokio::time::Instant;

use super::{
    Place,
    harness::{CONCURRENCY, Measure, Task},
    ours::KEPT,
    programs::{self, Running},
};
use crate::{
    report::{self, Figure},
    sample::{Failure, percentile},
    servers,
    work::Noop,
};

const PAYLOAD: usize = 100;
const RIVER: &str = "River";

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The number of finished jobs that are there before
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    entries: u32,
    /// The number of jobs per drain
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u32).range(100..))]
    jobs: u32,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The number of searches of each kind
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(10..))]
    samples: u32,
    /// Skip River
    #[arg(long)]
    no_peers: bool,
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    let (url, began) = (servers::postgres().await?, Instant::now());
    let queue = Queue::connect_url(&url).await?;
    let mut connection = PgConnection::connect(&url).await?;
    let fill = sqlx::query(include_str!("fill_finished.sql")).bind(i64::from(options.entries));
    fill.execute(&mut connection).await?;
    // What the server would otherwise do during the first rounds.
    for statement in ["VACUUM ANALYZE", "CHECKPOINT"] {
        connection.execute(statement).await?;
    }
    let entries = report::count(options.entries as usize);
    println!("filled in {:.0?}", began.elapsed());
    report::note(&format!("Searches are timed beside {entries} entries."));
    searches(&queue, &options).await?;
    drains(&url, &options).await?;
    growth(&url, options.jobs as usize / 8).await
}

async fn drain(name: &str, url: &str, jobs: usize) -> Result<f64, Failure> {
    let (program, backlog) = (programs::program(name).await?, jobs + jobs / 5);
    let work = Measure::Work {
        backlog,
        jobs,
        pick_ups: 0,
        transactions: 0,
    };
    let mut rate = 0.0;
    for measure in [Measure::Bulk { jobs: backlog - 1 }, work] {
        let task = Task {
            queue: name.into(),
            url: url.into(),
            payload: PAYLOAD,
            measure,
        };
        Place::Postgres.analyze(url).await?;
        let mut running = Running::start(&program, &task)?;
        rate = running.answer().await?;
        running.child.kill().await?;
    }
    Ok(rate)
}

/// `full` is the URL of the database with the entries.
async fn drains(full: &str, options: &Options) -> Result<(), Failure> {
    let mut turns = vec![(0, KEPT), (1, KEPT)];
    turns.extend((!options.no_peers).then_some((2, RIVER)));
    let mut rates: [Vec<f64>; 3] = Default::default();
    for _ in 0..options.rounds {
        for &(at, name) in &turns {
            let url = match at {
                1 => {
                    PgConnection::connect(full)
                        .await?
                        .execute("TRUNCATE goqueue_jobs")
                        .await?;
                    full.into()
                }
                _ => Place::Postgres.empty(full).await?,
            };
            rates[at].push(drain(name, &url, options.jobs as usize).await?);
        }
        turns.rotate_left(1);
    }
    let [empty, beside, river] = rates;
    for (name, rates) in [
        ("drain, finished jobs kept", &empty),
        ("the same beside the entries", &beside),
    ] {
        let mut figure = Figure::plain(name, "jobs/s", percentile(rates, 0.5));
        (figure.low, figure.high) = (percentile(rates, 0.0), percentile(rates, 1.0));
        figure
            .peers
            .extend((!river.is_empty()).then(|| (RIVER.into(), percentile(&river, 0.5))));
        report::print(&figure);
    }
    Ok(())
}

/// Returns the id of an entry of `fill_finished.sql`.
fn id_of(number: u64) -> Result<JobId, Failure> {
    Ok(format!("{number:032x}").parse()?)
}

async fn searches(queue: &Queue, options: &Options) -> Result<(), Failure> {
    // Spread over all entries.
    let numbers = (1..=u64::from(options.samples))
        .map(|n| 1 + n * 2_654_435_761 % u64::from(options.entries));
    for by in ["id", "tag", "a rare name"] {
        let mut times = Vec::new();
        for number in numbers.clone() {
            let query = match by {
                "id" => queue.finished().id(id_of(number)?),
                "tag" => queue.finished().tag(format!("order:{}", number / 5)),
                _ => queue.finished().name("rare"),
            };
            let began = Instant::now();
            if query.await?.items.is_empty() {
                return Err(format!("found nothing by {by} for entry {number}").into());
            }
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        report::figure(
            format!("search by {by}, p99"),
            "ms",
            percentile(&times, 0.99),
        );
    }
    Ok(())
}

/// Keeps `jobs` finished jobs while twelve times as many run. Vacuums in place of the server, which
/// does so once a minute.
async fn growth(beside: &str, jobs: usize) -> Result<(), Failure> {
    const SIZE: &str = "SELECT pg_total_relation_size('goqueue_finished') + pg_total_relation_size('goqueue_finished_tags')";
    let url = Place::Postgres.empty(beside).await?;
    let config = Config::from_toml(&format!("finished = {{ keep = '7d', max_jobs = {jobs} }}"))?;
    let queue = Queue::connect(&config.with_driver(url.as_str())).await?;
    let (mut connection, mut sizes) = (PgConnection::connect(&url).await?, Vec::new());
    for round in 0..12 {
        queue
            .enqueue_all((0..jobs).map(|_| Noop::of(PAYLOAD)))
            .tag(round)
            .await?;
        Worker::builder(&queue)
            .concurrency(CONCURRENCY)
            .build()?
            .drain()
            .await?;
        connection.execute("VACUUM").await?;
        sizes.push(
            sqlx::query_scalar::<_, i64>(SIZE)
                .fetch_one(&mut connection)
                .await? as f64,
        );
    }
    println!("the tables' bytes after each {jobs} jobs: {sizes:?}");
    let [first, second] = [&sizes[..6], &sizes[6..]].map(|half| percentile(half, 1.0));
    let name = "size at the retention, second half of a run";
    report::figure(name, "x the first half", second / first);
    Ok(())
}
