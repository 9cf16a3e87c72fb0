//! goqueue with its default settings beside the strongest peers, on a server that is a millisecond
//! away.
//!
//! A peer takes its turns with each of the settings that may suit a load. For a backlog, its best
//! result counts. For single jobs all are shown, since a queue can save the server's time by
//! letting jobs wait.

use std::{path::PathBuf, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    OTHER_BUILD, Place,
    harness::{CONCURRENCY, Measure, Task, WITH_DEFAULTS, WITH_PREFETCH},
    ours,
    programs::{self, Running},
};
use crate::{
    backend::is_in,
    process,
    report::{self, Figure},
    sample::{Failure, ROUND, RoundSize, percentile},
    servers::{self, ServerKind},
};

/// Begins the name of each result for single jobs.
pub(crate) const SINGLE_JOBS: &str = "single jobs, ";

const ROUND_TRIP: Duration = Duration::from_millis(1);
const PAYLOAD: usize = 100;
/// How long a job of [`Load::Short`] sleeps.
const SHORT_MILLIS: u64 = 10;
/// The single jobs of one round, and how many arrive per second.
const SINGLES: usize = 600;
const SINGLES_RATE: u32 = 200;
/// For how long the server's time is counted. This ends before the round does: the processes of
/// PostgreSQL then exit, and a count in that moment misses the time of some.
const COUNTED: Duration = Duration::from_millis(2_700);
/// The empty and the large jobs of [`Load::Large`], and the size of a large payload.
const EMPTY_FIRST: usize = 30_000;
const LARGE: usize = 600;
const LARGE_PAYLOAD: usize = 1_000_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The server to use
    #[arg(value_enum)]
    server: Server,
    /// The loads to measure; all by default, except `large` on MySQL
    #[arg(long, value_delimiter = ',')]
    only: Vec<Load>,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Skip the other queues
    #[arg(long)]
    no_peers: bool,
    /// Also compare with another build of this program, to see what a change has cost
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Server {
    Postgres,
    Redis,
    Mysql,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Load {
    /// Jobs of 10 ms, on 100 slots
    Short,
    /// Jobs of 1 ms, on 100 slots
    Tiny,
    /// Jobs that do nothing, on 100 slots
    Empty,
    /// 200 single jobs a second, on four workers
    Singles,
    /// Jobs of 1 MB behind empty ones, on 32 slots
    Large,
}

impl Options {
    pub(crate) fn service(&self) -> &'static str {
        match self.server {
            Server::Postgres => "postgres",
            Server::Redis => "redis",
            Server::Mysql => ServerKind::Mysql.service(),
        }
    }

    /// Returns the column of each contender, and the name that its program knows. The first one is
    /// goqueue.
    fn entries(&self, load: Load) -> Vec<(&'static str, String)> {
        let mut entries = vec![(ours::PLAIN, ours::PLAIN.to_owned())];
        entries.extend((self.beside.as_ref()).map(|_| (OTHER_BUILD, ours::PLAIN.into())));
        let other = match load {
            Load::Singles => WITH_DEFAULTS,
            _ => WITH_PREFETCH,
        };
        let peers: &[(&str, &str)] = match (self.server, load) {
            (_, Load::Large) => &[(ours::EQUAL, "")],
            _ if self.no_peers => &[],
            (Server::Postgres, Load::Singles) => &[
                ("River", ""),
                ("River", other),
                ("graphile_worker", ""),
                ("graphile_worker", other),
            ],
            // River is far behind graphile_worker on a backlog, and the page shows only the
            // strongest peer.
            (Server::Postgres, _) => &[("graphile_worker", ""), ("graphile_worker", other)],
            (Server::Redis, _) => &[("BullMQ", "")],
            // With four workers, apalis-mysql stops with a deadlock.
            (Server::Mysql, Load::Singles) => &[],
            (Server::Mysql, _) => &[("apalis-mysql", ""), ("apalis-mysql", other)],
        };
        entries.extend((peers.iter()).map(|(peer, settings)| (*peer, format!("{peer}{settings}"))));
        entries
    }
}

/// A queue with certain settings.
struct Contender {
    column: &'static str,
    queue: String,
    program: PathBuf,
    size: RoundSize,
    /// For each round of a backlog, the jobs per second. For each round of single jobs, the
    /// milliseconds of the server per job, and the median and the 99th percentile of those until
    /// the handler. For large jobs, the peak memory in megabytes.
    rounds: Vec<Vec<f64>>,
}

impl Contender {
    fn start(&self, url: &str, measure: Measure) -> Result<Running, Failure> {
        self.start_with(PAYLOAD, url, measure)
    }

    fn start_with(&self, payload: usize, url: &str, measure: Measure) -> Result<Running, Failure> {
        let task = Task {
            queue: self.queue.clone(),
            url: url.into(),
            payload,
            measure,
        };
        Running::start(&self.program, &task)
    }

    async fn backlog(
        &mut self,
        place: Place,
        server: &str,
        load: Load,
    ) -> Result<Vec<f64>, Failure> {
        loop {
            let jobs = self.size.jobs();
            let backlog = jobs + jobs / 4;
            let url = place.empty(server).await?;
            let fill = Measure::Bulk { jobs: backlog - 1 };
            self.start(&url, fill)?.only_answer().await?;
            place.analyze(&url).await?;
            let (_relay, url) = place.relay(&url, ROUND_TRIP)?;
            let measure = Measure::Sleep {
                backlog,
                jobs,
                slots: CONCURRENCY,
                millis: match load {
                    Load::Short => SHORT_MILLIS,
                    Load::Tiny => 1,
                    _ => 0,
                },
            };
            let rate = self.start(&url, measure)?.only_answer().await?;
            if self.size.was_enough(rate) {
                return Ok(vec![rate]);
            }
        }
    }

    async fn singles(&self, place: Place, server: &str) -> Result<Vec<f64>, Failure> {
        let url = place.empty(server).await?;
        let pid = place.process(server).await?;
        let (_relay, url) = place.relay(&url, ROUND_TRIP)?;
        let measure = Measure::Singles {
            rate: SINGLES_RATE,
            jobs: SINGLES,
            workers: 4,
        };
        let mut running = self.start(&url, measure)?;
        running.answer().await?;

        let began = Instant::now();
        let before = process::cpu_time_of_families(&[pid]);
        sleep(COUNTED).await;
        let time = process::cpu_time_of_families(&[pid]).saturating_sub(before);
        let jobs = began.elapsed().as_secs_f64() * f64::from(SINGLES_RATE);

        let p99 = running.answer().await?;
        let median = running.answer().await?;

        running.child.kill().await?;
        Ok(vec![time.as_secs_f64() * 1e3 / jobs, median, p99])
    }

    async fn large(&self, place: Place, server: &str) -> Result<Vec<f64>, Failure> {
        let url = place.empty(server).await?;
        for (payload, jobs) in [(PAYLOAD, EMPTY_FIRST), (LARGE_PAYLOAD, LARGE)] {
            let fill = Measure::Bulk { jobs: jobs - 1 };
            self.start_with(payload, &url, fill)?.only_answer().await?;
        }
        place.analyze(&url).await?;
        let (_relay, url) = place.relay(&url, ROUND_TRIP)?;
        let measure = Measure::Sleep {
            backlog: EMPTY_FIRST + LARGE,
            jobs: EMPTY_FIRST,
            slots: 32,
            millis: 0,
        };
        let mut running = self.start(&url, measure)?;
        let (pid, mut peak) = (running.child.id().ok_or("it exited early")?, f64::NAN);
        // The process exits after its answer, and the kernel then forgets its peak.
        let watch = async {
            loop {
                peak = process::peak_resident_mb_of(pid).unwrap_or(peak);
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            answer = running.answer() => answer?,
            never = watch => never,
        };
        Ok(vec![peak])
    }

    fn results(&self, result: usize) -> Vec<f64> {
        Vec::from_iter(self.rounds.iter().map(|round| round[result]))
    }

    fn percentile(&self, result: usize, share: f64) -> f64 {
        percentile(&self.results(result), share)
    }
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    let (place, url) = match options.server {
        Server::Postgres => (Place::Postgres, servers::postgres().await?),
        Server::Mysql => (Place::Mysql, servers::mysql(ServerKind::Mysql).await?),
        Server::Redis => {
            let (url, pid) = servers::redis().await?;
            (Place::Redis { pid }, url)
        }
    };
    for load in [
        Load::Short,
        Load::Tiny,
        Load::Empty,
        Load::Singles,
        Load::Large,
    ] {
        // Each round of large jobs adds over 2 GB to the binary log of MySQL, so there they only
        // run on request.
        let fills_disk = load == Load::Large && options.server == Server::Mysql;
        if is_in(load, &options.only) && !(fills_disk && options.only.is_empty()) {
            let contenders = take_turns(&options, place, &url, load).await?;
            let results = results(load, &contenders).await;
            results.iter().for_each(report::print);
        }
    }
    place.empty(&url).await?;
    Ok(())
}

async fn take_turns(
    options: &Options,
    place: Place,
    url: &str,
    load: Load,
) -> Result<Vec<Contender>, Failure> {
    let mut all = Vec::new();
    for (column, queue) in options.entries(load) {
        let program = match &options.beside {
            Some(program) if column == OTHER_BUILD => program.clone(),
            _ => programs::program(column).await?,
        };
        all.push(Contender {
            column,
            queue,
            program,
            size: RoundSize::new(2_000),
            rounds: Vec::new(),
        });
    }
    let count = all.len();
    for round in 0..options.rounds {
        // Each round starts with another contender, because each turn affects the next one.
        for turn in 0..count {
            let one = &mut all[(round + turn) % count];
            let result = match load {
                Load::Singles => one.singles(place, url).await,
                Load::Large => one.large(place, url).await,
                _ => one.backlog(place, url, load).await,
            };
            println!("{load:?}, {} as {}: {result:.3?}", one.column, one.queue);
            match result {
                Ok(result) => one.rounds.push(result),
                Err(error) => report::failure(&format!("{} failed: {error}.", one.queue)),
            }
        }
    }
    Ok(all)
}

/// Returns goqueue's result, without peers.
fn own_figure(name: &str, unit: &'static str, all: &[Contender], result: usize) -> Figure {
    let mut figure = Figure::plain(name, unit, all[0].percentile(result, 0.5));
    figure.low = all[0].percentile(result, 0.0);
    figure.high = all[0].percentile(result, 1.0);
    figure
}

/// Returns a result for single jobs, with each setting of each peer.
fn single_jobs(name: &str, all: &[Contender], result: usize) -> Figure {
    let mut figure = own_figure(&format!("{SINGLE_JOBS}{name}"), "ms", all, result);
    for peer in all[1..].iter().filter(|peer| !peer.rounds.is_empty()) {
        let name = match peer.column {
            OTHER_BUILD => OTHER_BUILD,
            _ => &peer.queue,
        };
        figure.add_peer(name, &peer.results(result));
    }
    figure
}

/// Returns how many peers are better than goqueue in both figures, or `None` without peers.
fn better_in_both(one: &Figure, other: &Figure) -> Option<usize> {
    one.strongest_peer()?;

    let peers = one.peers.iter().zip(&other.peers);
    let better = peers.filter(|((name, first), (_, second))| {
        name != OTHER_BUILD && one.times(*first) < 1.0 && other.times(*second) < 1.0
    });
    Some(better.count())
}

/// Returns goqueue's result beside the best one of each peer.
fn figure(name: &str, unit: &'static str, all: &[Contender], result: usize) -> Figure {
    let mut figure = own_figure(name, unit, all, result);
    let peers = all.chunk_by(|a, b| a.column == b.column);
    for peer in peers.filter(|peer| !peer[0].column.starts_with(ours::PLAIN)) {
        let lead = |one: &Contender| figure.times(one.percentile(result, 0.5));
        let measured = peer.iter().filter(|one| !one.rounds.is_empty());
        if let Some(best) = measured.min_by(|a, b| lead(a).total_cmp(&lead(b))) {
            figure.add_peer(best.column, &best.results(result));
        }
    }
    figure
}

async fn results(load: Load, all: &[Contender]) -> Vec<Figure> {
    match load {
        Load::Short => {
            let name = format!("jobs of {SHORT_MILLIS} ms, {CONCURRENCY} slots");
            let rate = figure(&name, "jobs/s", all, 0);
            let share = 100.0 * rate.value / limit().await;
            vec![rate, Figure::plain(name, "% of the limit", share)]
        }
        Load::Tiny => {
            let name = format!("jobs of 1 ms, {CONCURRENCY} slots");
            vec![figure(&name, "jobs/s", all, 0)]
        }
        Load::Empty => {
            let name = format!("empty jobs, {CONCURRENCY} slots");
            vec![figure(&name, "jobs/s", all, 0)]
        }
        Load::Singles => {
            let time = single_jobs("processor time of the server", all, 0);
            let median = single_jobs("median until the handler", all, 1);
            // No target: the slowest jobs are those that the machine has delayed.
            let p99 = single_jobs("p99 until the handler", all, 2);

            let better = better_in_both(&time, &median);
            let mut figures = vec![time, median, p99];
            if let Some(better) = better {
                let name = "peers with less server time and a lower median for single jobs";
                figures.push(Figure::plain(name, "settings", better as f64));
            }
            figures
        }
        Load::Large => {
            let name = "peak memory, jobs of 1 MB behind empty ones";
            let peak = figure(name, "MB", all, 0);
            let without = all.last().map_or(f64::NAN, |one| one.percentile(0, 0.5));
            let times = Figure::plain(name, "x without jobs ahead", peak.value / without);
            vec![peak, times]
        }
    }
}

/// Returns the jobs per second that the slots allow. A sleep of Tokio lasts up to a millisecond
/// longer than it is asked to.
async fn limit() -> f64 {
    let mut tasks = JoinSet::new();
    for _ in 0..CONCURRENCY {
        tasks.spawn(async move {
            let start = Instant::now();
            let mut jobs = 0_u32;
            while start.elapsed() < ROUND {
                sleep(Duration::from_millis(SHORT_MILLIS)).await;
                jobs += 1;
            }
            f64::from(jobs) / start.elapsed().as_secs_f64()
        });
    }
    tasks.join_all().await.into_iter().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares goqueue, with 0.7 ms of the server and a median of 8 ms, with these peers.
    fn better(peers: &[(&str, f64, f64)]) -> Option<usize> {
        let mut time = Figure::plain("time", "ms", 0.7);
        let mut median = Figure::plain("median", "ms", 8.0);
        for (name, its_time, its_median) in peers {
            time.add_peer(name, &[*its_time]);
            median.add_peer(name, &[*its_median]);
        }
        better_in_both(&time, &median)
    }

    #[test]
    fn a_peer_that_trades_one_figure_for_the_other_is_not_better() {
        assert_eq!(
            better(&[("thrifty", 0.5, 50.0), ("eager", 3.5, 4.0)]),
            Some(0)
        );
        assert_eq!(
            better(&[("thrifty", 0.5, 50.0), ("both", 0.6, 7.0)]),
            Some(1)
        );
        assert_eq!(
            better(&[(OTHER_BUILD, 0.6, 7.0), ("slow", 1.0, 9.0)]),
            Some(0)
        );
        assert_eq!(better(&[]), None);
    }
}
