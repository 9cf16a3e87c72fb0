//! Jobs with steps or a child, beside plain jobs and DBOS.

use std::path::PathBuf;

use clap::ValueEnum;

use super::{
    OTHER_BUILD, Place,
    harness::{Measure, Task, WITH_CHILD, WITH_STEPS},
    ours,
    programs::{self, Running},
};
use crate::{
    backend::is_in,
    report::{self, Figure},
    sample::{Failure, ROUND, RoundSize, percentile},
    servers,
};

pub(super) const DBOS: &str = "DBOS";
const PAYLOAD: usize = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The backends to measure; all by default
    #[arg(long, value_delimiter = ',')]
    backend: Vec<Server>,
    /// The workloads to measure; all by default. A cost needs `plain`
    #[arg(long, value_delimiter = ',')]
    only: Vec<Workload>,
    /// The number of jobs in the first round; it grows until a round is long enough
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(100..))]
    jobs: u32,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Skip DBOS
    #[arg(long)]
    no_peers: bool,
    /// Also compare with another build of this program, to see what a change has cost
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Server {
    Postgres,
    Redis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Jobs that do nothing
    Plain,
    /// Jobs with three steps
    Steps,
    /// Jobs that call a child and await its output
    Child,
}

fn selected<T: ValueEnum + Copy + PartialEq>(only: &[T]) -> impl Iterator<Item = T> {
    let all = T::value_variants().iter().copied();
    all.filter(|one| is_in(*one, only))
}

impl Options {
    pub(crate) fn services(&self) -> Vec<&'static str> {
        selected(&self.backend).map(Server::name).collect()
    }
}

impl Server {
    fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Redis => "redis",
        }
    }

    async fn open(self) -> Result<(Place, String), Failure> {
        Ok(match self {
            Self::Postgres => (Place::Postgres, servers::postgres().await?),
            Self::Redis => {
                let (url, pid) = servers::redis().await?;
                (Place::Redis { pid }, url)
            }
        })
    }
}

impl Workload {
    fn title(self) -> &'static str {
        match self {
            Self::Plain => "plain jobs",
            Self::Steps => "jobs with three steps",
            Self::Child => "jobs that call a child",
        }
    }

    /// Returns the name under which a queue runs this workload.
    fn of(self, queue: &str) -> String {
        match self {
            Self::Plain => queue.into(),
            Self::Steps => format!("{queue}{WITH_STEPS}"),
            Self::Child => format!("{queue}{WITH_CHILD}"),
        }
    }
}

/// A program with a workload, and the rate of each of its rounds.
struct Entry {
    workload: Workload,
    column: &'static str,
    /// The name that its program knows it by.
    queue: String,
    program: PathBuf,
    size: RoundSize,
    rates: Vec<f64>,
}

impl Entry {
    /// Runs backlogs until one lasts long enough, and returns its rate.
    async fn turn(&mut self, place: Place, beside: &str) -> Result<f64, Failure> {
        loop {
            let (url, jobs) = (place.empty(beside).await?, self.size.jobs());
            let fill = Measure::Bulk { jobs: jobs - 1 };
            self.measure(&url, fill).await?;
            place.analyze_filled(&url).await?;
            let rate = self.measure(&url, Measure::Backlog { jobs }).await?;
            if self.size.was_enough(rate) {
                return Ok(rate);
            }
        }
    }

    async fn measure(&self, url: &str, measure: Measure) -> Result<f64, Failure> {
        let task = Task {
            queue: self.queue.clone(),
            url: url.into(),
            payload: PAYLOAD,
            measure,
        };
        Running::start(&self.program, &task)?.only_answer().await
    }
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    report::note(&format!("Each round lasts at least {ROUND:?}."));
    for server in selected(&options.backend) {
        let (place, url) = server.open().await?;
        let mut entries = entries(server, &options).await?;
        let mut turns = Vec::from_iter(&mut entries);
        for round in 1..=options.rounds {
            for entry in &mut turns {
                let name = format!("round {round}, {}", entry.workload.of(entry.column));
                let rate = entry.turn(place, &url).await;
                let rate = rate.map_err(|error| format!("{name}: {error}"))?;
                let jobs = report::count(entry.size.jobs());
                println!("{name}: {jobs} jobs at {} jobs/s", report::number(rate));
                entry.rates.push(rate);
            }
            // Each round starts with another entry, because each turn affects the next one.
            turns.rotate_left(1);
        }
        place.empty(&url).await?;
        print(server, &entries);
    }
    Ok(())
}

/// Returns the entries by workload, each beginning with goqueue.
async fn entries(server: Server, options: &Options) -> Result<Vec<Entry>, Failure> {
    let mut entries = Vec::new();
    for workload in selected(&options.only) {
        let own = programs::program(ours::PLAIN).await?;
        let mut field = vec![(ours::PLAIN, ours::EQUAL, own)];
        if let Some(program) = &options.beside {
            field.push((OTHER_BUILD, ours::EQUAL, program.clone()));
        }
        if server == Server::Postgres && workload != Workload::Plain && !options.no_peers {
            field.push((DBOS, DBOS, programs::program(DBOS).await?));
        }
        entries.extend(field.into_iter().map(|(column, queue, program)| Entry {
            workload,
            column,
            queue: workload.of(queue),
            program,
            size: RoundSize::new(options.jobs as usize),
            rates: Vec::new(),
        }));
    }
    Ok(entries)
}

/// Prints the rate of each workload, and its cost in plain jobs.
fn print(server: Server, entries: &[Entry]) {
    let median = |entry: &Entry| percentile(&entry.rates, 0.5);
    let plain = entries.iter().find(|one| one.workload == Workload::Plain);
    let rows = entries.chunk_by(|a, b| a.workload == b.workload);
    for (own, others) in rows.filter_map(<[Entry]>::split_first) {
        let name = format!("{}: {}", server.name(), own.workload.title());
        let mut rate = Figure::plain(&name, "jobs/s", median(own));
        (rate.low, rate.high) = (percentile(&own.rates, 0.0), percentile(&own.rates, 1.0));
        rate.peers = Vec::from_iter(others.iter().map(|one| (one.column.into(), median(one))));
        report::print(&rate);
        if let Some(plain) = plain.filter(|_| own.workload != Workload::Plain) {
            let cost = median(plain) / median(own);
            report::figure(format!("{name}, cost"), "x a plain job", cost);
        }
    }
}
