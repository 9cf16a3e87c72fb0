//! What many workers cost a server: when they are idle, for one job, and under full load.

pub(crate) mod protocol;
pub(crate) mod relay;
mod workers;

use std::time::Duration;

use futures_util::future::try_join_all;
use goqueue::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use self::workers::{Fleet, Kind, SLOTS, Server, Shape, Usage};
use crate::{
    backend::is_in,
    measures::{BULK, batches},
    report,
    sample::{Failure, ROUND, percentile},
};

/// The time for workers to connect and subscribe.
const START: Duration = Duration::from_secs(1);
/// By this time a worker has also reported itself.
const SETTLED: Duration = Duration::from_secs(6);
/// The same for a fleet that is slow to start, and has a backlog.
const SETTLED_UNDER_LOAD: Duration = Duration::from_secs(14);
/// How long a job of the part `load` takes.
const WORK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// The requests and connections of one idle worker
    Idle,
    /// The claims, requests and pick-up of single jobs among idle workers
    Job,
    /// The rate and the requests of workers with a backlog
    Load,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The servers
    #[arg(long, value_delimiter = ',', default_value = "redis,postgres,mariadb")]
    backends: Vec<Kind>,
    /// The parts to measure; all by default
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// The numbers of workers, each with 10 slots and its own connections
    #[arg(long, value_delimiter = ',', default_value = "3,30,100", value_parser = clap::value_parser!(u16).range(1..))]
    workers: Vec<u16>,
    /// The numbers of queues of each worker. Only one queue has jobs
    #[arg(long, value_delimiter = ',', default_value = "1,20", value_parser = clap::value_parser!(u16).range(1..))]
    queues: Vec<u16>,
    /// The round trips that the relay adds, in milliseconds. All but the first are only run with
    /// the first number of queues
    #[arg(long, value_delimiter = ',', default_value = "0,1,10")]
    round_trips: Vec<u16>,
    /// How long an idle worker is watched
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    watch: Duration,
    /// Settings of the workers, as TOML
    #[arg(long, default_value = "")]
    settings: String,
}

impl Options {
    pub(crate) fn services(&self) -> Vec<&'static str> {
        self.backends.iter().map(|kind| kind.name()).collect()
    }
}

pub(crate) async fn run(options: &Options) -> Result<(), Failure> {
    let mut servers = Vec::new();
    for kind in &options.backends {
        servers.push(Server::new(*kind, options.settings.clone()).await?);
    }
    if is_in(Part::Idle, &options.only) {
        // At the same time, since nothing is timed.
        let each = Vec::from_iter(servers.iter().map(|server| idle(server, options)));
        try_join_all(each).await?;
    }
    for server in &mut servers {
        if server.settings.is_empty() {
            // A hundred workers must stay within the limit of the server.
            server.settings = "postgres.max_connections = 4\nmysql.max_connections = 4".into();
        }
        if is_in(Part::Job, &options.only) {
            single_jobs(server, options).await?;
        }
        if is_in(Part::Load, &options.only) {
            load(server, options).await?;
        }
    }
    Ok(())
}

fn shape(workers: u16, queues: u16, millis: u16) -> Shape {
    Shape {
        workers: workers.into(),
        queues: queues.into(),
        round_trip: Duration::from_millis(millis.into()),
    }
}

/// Returns whether a fleet opens hundreds of connections to an SQL server, which prepares each
/// statement for each of them.
fn is_slow_to_start(server: &Server, shape: Shape) -> bool {
    server.kind != Kind::Redis && shape.workers > 30
}

/// Prints the results of one fleet, whose description it holds.
struct Rows(String);

impl Rows {
    fn of(server: &Server, shape: Shape) -> Self {
        let (name, millis) = (server.kind.name(), shape.round_trip.as_millis());
        let (workers, queues) = (shape.workers, shape.queues);
        Self(format!(
            "{name}: workers {workers}, queues {queues}, {millis} ms"
        ))
    }

    fn add(&self, name: &str, value: f64, unit: &'static str) {
        report::figure(format!("{}: {name}", self.0), unit, value);
    }
}

async fn idle(server: &Server, options: &Options) -> Result<(), Failure> {
    for queues in options.queues.iter().copied() {
        let shape = shape(1, queues, options.round_trips[0]);
        let fleet = Fleet::start(server, shape).await?;
        sleep(SETTLED).await;
        let (used, ()) = fleet.count(sleep(options.watch)).await?;
        for _ in 0..3 {
            fleet.run_job().await?;
            sleep(START / 2).await;
        }
        let rows = Rows::of(server, shape);
        rows.add("idle, requests", used.requests / used.seconds, "a second");
        let name = format!("idle, {}", server.kind.unit());
        rows.add(&name, used.on_server / used.seconds, "a second");
        rows.add("nearly idle", fleet.connections() as f64, "connections");
        fleet.stop().await?;
    }
    Ok(())
}

async fn single_jobs(server: &Server, options: &Options) -> Result<(), Failure> {
    // Without notifications, further workers only add their polls.
    let is_notified = matches!(server.kind, Kind::Redis | Kind::Postgres);
    let more = options.workers.iter().copied();
    let all = Vec::from_iter(
        [1].into_iter()
            .chain(more.filter(|n| is_notified && *n > 1)),
    );
    for (at, millis) in options.round_trips.iter().copied().enumerate() {
        let is_first = at == 0;
        let queues = &options.queues[..if is_first { options.queues.len() } else { 1 }];
        for queues in queues.iter().copied() {
            for workers in all.iter().copied() {
                let shape = shape(workers, queues, millis);
                let with_rest = is_first && [1, all[all.len() / 2]].contains(&workers);
                let (used, pick_up, rest) = one_by_one(server, shape, with_rest).await?;
                let rows = Rows::of(server, shape);
                rows.add("claims", used.claims / used.jobs, "a job");
                rows.add("pick-up, p50", pick_up, "ms");
                let Some(rest) = rest else { continue };
                let added = |count: fn(&Usage) -> f64| {
                    (count(&used) - count(&rest) * used.seconds / rest.seconds) / used.jobs
                };
                let requests = added(|used| used.requests - used.state);
                rows.add("requests", requests, "a job");
                // PostgreSQL reports its count too late for a round.
                if server.kind != Kind::Postgres {
                    rows.add(server.kind.unit(), added(|used| used.on_server), "a job");
                }
            }
        }
    }
    Ok(())
}

/// Runs single jobs for a round. Returns their usage, the median pick-up, and on request the usage
/// without jobs.
async fn one_by_one(
    server: &Server,
    shape: Shape,
    with_rest: bool,
) -> Result<(Usage, f64, Option<Usage>), Failure> {
    let fleet = Fleet::start(server, shape).await?;
    // The requests of the start would spoil the comparison with the rest.
    let must_settle = with_rest || is_slow_to_start(server, shape);
    sleep(if must_settle { SETTLED } else { START } + shape.round_trip * 50).await;
    // The first job is slower.
    fleet.run_job().await?;
    let pause = Duration::from_millis(40) + shape.round_trip * 6;
    sleep(pause).await;
    let jobs = async {
        let (began, mut pick_ups) = (Instant::now(), Vec::new());
        while began.elapsed() < ROUND {
            pick_ups.push(fleet.run_job().await?);
            sleep(pause).await;
        }
        Ok::<_, Failure>(percentile(&pick_ups, 0.5))
    };
    let (used, pick_up) = fleet.count(jobs).await?;
    let rest = match with_rest {
        true => Some(fleet.count(sleep(START)).await?.0),
        false => None,
    };
    fleet.stop().await?;
    Ok((used, pick_up?, rest))
}

/// A job that waits, as if for another service.
#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "bench.waiting")]
struct Waiting;

impl Handler for Waiting {
    async fn handle(self, _cx: JobContext) -> JobResult {
        sleep(WORK).await;
        Ok(())
    }
}

async fn load(server: &Server, options: &Options) -> Result<(), Failure> {
    let producer = Queue::connect_url(&server.url).await?;
    let (mut stored, mut backlog) = (0, 100_000);
    for millis in options.round_trips.iter().copied() {
        let mut rate_of_30 = None;
        for workers in options.workers.iter().copied() {
            let shape = shape(workers, options.queues[0], millis);
            let (used, connections) = loop {
                for jobs in batches(backlog - stored, BULK) {
                    producer.enqueue_all((0..jobs).map(|_| Waiting)).await?;
                }
                let fleet = Fleet::start(server, shape).await?;
                let (start, round) = match is_slow_to_start(server, shape) {
                    true => (SETTLED_UNDER_LOAD, ROUND * 2),
                    false => (START / 2, ROUND),
                };
                sleep(start).await;
                let (used, ()) = fleet.count(sleep(round)).await?;
                let connections = fleet.connections() as f64 / f64::from(workers);
                stored = backlog.saturating_sub(fleet.stop().await?);
                if stored > shape.workers * SLOTS {
                    break (used, connections);
                }
                backlog *= 3;
            };
            let rows = Rows::of(server, shape);
            rows.add("load", used.jobs / used.seconds, "jobs/s");
            rows.add("load, requests", used.requests / used.jobs, "a job");
            rows.add("load, connections", connections, "a worker");
            let rate = used.jobs / used.seconds;
            if let Some(fewer) = rate_of_30.filter(|_| workers > 30) {
                rows.add("load", rate / fewer, "x 30 workers");
            }
            rate_of_30 = rate_of_30.or((workers == 30).then_some(rate));
        }
    }
    Ok(())
}
