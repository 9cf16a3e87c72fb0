//! Times the interfaces of the program `goqueue`: the command, the HTTP API, forwarding and the
//! dashboard. The benchmark only calls that program, so it can also time another build of it.

mod http;
mod program;

use std::{env, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use self::{
    http::{Client, Endpoint},
    program::Program,
};
use super::Setup;
use crate::{
    contest::OTHER_BUILD,
    report::{self, Figure},
    sample::{Failure, Meter, ROUND},
};

/// The queue with the backlog, all of whose jobs have one tag.
const BACKLOG: &str = "backlog";
const FORWARDED: &str = "forwarded";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The program `goqueue`; by default the one beside this benchmark
    #[arg(long, value_name = "PROGRAM")]
    command: Option<PathBuf>,
    /// Another build of `goqueue`, which takes turns with it
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// Measure only these parts
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    Api,
    Forwarding,
    Searches,
}

/// What a round measures.
#[derive(Clone, Copy)]
enum Row {
    /// This many callers enqueue this many jobs with each request.
    Api { callers: usize, jobs: usize },
    /// The endpoint takes this long for each job.
    Forwarding(Duration),
    /// The command with these arguments.
    Command(&'static [&'static str]),
    /// The page of the dashboard with this query.
    Page(&'static str),
}

impl Row {
    fn unit(self) -> &'static str {
        match self {
            Self::Api { .. } | Self::Forwarding(_) => "jobs/s",
            Self::Command(_) | Self::Page(_) => "ms",
        }
    }

    async fn round(self, program: &Program) -> Result<f64, Failure> {
        match self {
            Self::Api { callers, jobs } => enqueue(program, callers, jobs).await,
            Self::Forwarding(time) => forward(program, time).await,
            Self::Command(arguments) => millis(|| program.run(arguments)).await,
            Self::Page(query) => {
                let server = program.serve("").await?;
                let get = || async { Client::open(server.address).await?.get(query).await };
                // The first request waits for the counts of all queues.
                get().await?;
                millis(get).await
            }
        }
    }

    /// Lets the programs take turns, prints their results, and returns the median of each.
    async fn compare(
        self,
        name: &str,
        programs: &[Program],
        rounds: usize,
    ) -> Result<Vec<f64>, Failure> {
        let mut results = vec![Vec::new(); programs.len()];
        for round in 0..rounds {
            for turn in 0..programs.len() {
                let at = (round + turn) % programs.len();
                results[at].push(self.round(&programs[at]).await?);
            }
        }

        let mut own = Figure::of_rounds(name, self.unit(), &results[0]);
        let Some(other) = results.get(1) else {
            report::print(&own);
            return Ok(vec![own.value]);
        };

        own.add_peer(OTHER_BUILD, other);
        let other = Figure::of_rounds(format!("  {OTHER_BUILD}"), self.unit(), other);
        report::print(&own);
        report::print(&other);
        Ok(vec![own.value, other.value])
    }
}

/// Repeats a call for one round, and returns the milliseconds for each.
async fn millis<F>(call: impl Fn() -> F) -> Result<f64, Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    let began = Instant::now();
    let mut calls = 0.0;
    while began.elapsed() < ROUND {
        call().await?;
        calls += 1.0;
    }
    Ok(began.elapsed().as_secs_f64() * 1e3 / calls)
}

async fn enqueue(program: &Program, callers: usize, jobs: usize) -> Result<f64, Failure> {
    let server = program.serve("").await?;
    let job = format!(
        r#"{{"name":"bench.noop","payload":{}}}"#,
        program::payload()
    );
    let body = match jobs {
        1 => job,
        _ => format!("[{}]", vec![job; jobs].join(",")),
    };

    let (began, meter) = (Instant::now(), Meter::start());
    let callers = (0..callers).map(|_| {
        let (address, body) = (server.address, body.clone());
        tokio::spawn(async move {
            let mut client = Client::open(address).await?;
            let mut stored = 0;
            while began.elapsed() < ROUND {
                client.post("/v1/queues/api/jobs", body.clone()).await?;
                stored += jobs;
            }
            Ok::<_, Failure>(stored)
        })
    });

    let stored: Result<usize, _> = try_join_all(callers).await?.into_iter().sum();
    let rate = meter.stop(stored?).rate();
    program.run(&["purge", "api", "--yes"]).await?;
    Ok(rate)
}

async fn forward(program: &Program, time: Duration) -> Result<f64, Failure> {
    const JOBS: usize = 100_000;
    program.fill(FORWARDED, JOBS, &[]).await?;

    let endpoint = Endpoint::start(time).await?;
    let settings = format!(
        "[forward.all]\njobs = 'bench.*'\nqueues = ['{FORWARDED}']\nurl = 'http://{}/'",
        endpoint.address
    );
    let server = program.serve(&settings).await?;
    // Opening the connections is outside the clock.
    sleep(Duration::from_millis(500)).await;

    let (before, meter) = (endpoint.requests(), Meter::start());
    sleep(ROUND).await;
    let rate = meter.stop(endpoint.requests() - before).rate();
    if endpoint.requests() >= JOBS {
        return Err(format!("expected {JOBS} forwarded jobs to outlast a round").into());
    }

    drop(server);
    program.run(&["purge", FORWARDED, "--yes"]).await?;
    Ok(rate)
}

/// Returns each build with an empty database. The numbers of those start at `first`.
async fn programs(setup: &Setup, options: &Options, first: u8) -> Result<Vec<Program>, Failure> {
    let own = match &options.command {
        Some(path) => path.clone(),
        None => env::current_exe()?.with_file_name("goqueue"),
    };

    let mut programs = Vec::new();
    for (path, number) in [own].into_iter().chain(options.beside.clone()).zip(first..) {
        programs.push(Program::new(path, setup.numbered_url(number).await?).await?);
    }
    Ok(programs)
}

async fn searches(setup: &Setup, options: &Options, large: &[Program]) -> Result<(), Failure> {
    let small = programs(setup, options, 3).await?;
    for (programs, jobs) in [(&*small, setup.jobs / 10), (large, setup.jobs)] {
        for program in programs {
            program
                .fill(BACKLOG, jobs, &["--tag", "customer:1"])
                .await?;
        }
    }

    for (name, row) in [
        (
            "peek --tag without a match",
            Row::Command(&["peek", BACKLOG, "--tag", "customer:2"]),
        ),
        (
            "dashboard: a search by tag",
            Row::Page("/?view=search&tag=customer:2"),
        ),
    ] {
        let tenth = format!("{name}, beside a tenth");
        let short = row.compare(&tenth, &small, setup.rounds).await?;
        let long = row.compare(name, large, setup.rounds).await?;
        report::figure(name, "x that at a tenth", long[0] / short[0]);
    }
    Ok(())
}

pub(super) async fn run(setup: &Setup, options: &Options) -> Result<(), Failure> {
    let programs = programs(setup, options, 1).await?;
    let is_wanted = |part| options.only.is_empty() || options.only.contains(&part);

    let api = |callers, jobs| Row::Api { callers, jobs };
    let endpoint = |millis| Row::Forwarding(Duration::from_millis(millis));
    for (part, name, row) in [
        (Part::Api, "HTTP API: single jobs, 64 callers", api(64, 1)),
        (Part::Api, "HTTP API: 1,000 per request", api(1, 1_000)),
        (Part::Forwarding, "forwarding: empty jobs", endpoint(0)),
        (Part::Forwarding, "forwarding: jobs of 1 ms", endpoint(1)),
    ] {
        if is_wanted(part) {
            row.compare(name, &programs, setup.rounds).await?;
        }
    }

    if is_wanted(Part::Searches) {
        searches(setup, options, &programs).await?;
    }
    Ok(())
}
