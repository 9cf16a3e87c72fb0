//! The command `goqueue-chaos`, which `cargo xtask chaos` runs. See the library of this crate.

use std::{env, error::Error, fs, path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Parser, Subcommand, ValueEnum};
use futures_util::{StreamExt, stream};
use goqueue_chaos::{
    actor::{self, Planted},
    backend,
    faults::Cast,
    run::{Plan, Verdict, folder, run},
    scenario::Scenario,
};
use tokio::{runtime::Handle, task::spawn_blocking};

/// How long the queues may take to run empty.
const PATIENCE: Duration = Duration::from_secs(120);

/// The factor for the pauses of a soak test, for some hundred jobs and a few faults a minute.
const SOAK_PACE: u32 = 50;

/// The factor for the pauses between jobs with a slow backend or a failover, for about five jobs per second
/// and producer.
const SCENARIO_PACE: u32 = 60;

/// How long work may take to resume on a new primary.
const FAILOVER_RECOVERY: Duration = Duration::from_secs(30);

/// Run chaos tests: check that no guarantee is violated while processes, connections and servers fail
#[derive(Debug, Parser)]
#[command(name = "goqueue-chaos", bin_name = "cargo xtask chaos")]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one process of a test, configured by JSON
    #[command(hide = true)]
    Play { part: String },
}

#[derive(Debug, Args)]
struct RunArgs {
    /// The backends to test; all by default
    #[arg(long, value_name = "NAME")]
    driver: Vec<String>,
    /// The kind of faults
    #[arg(long, value_enum, default_value = "mixed")]
    scenario: Scenario,
    /// The number of runs at the same time
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = at_least_one)]
    parallel: usize,
    /// The number of runs, each with the next seed
    #[arg(long, default_value_t = 1, value_name = "N")]
    seeds: u64,
    /// The seed of the first run
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    seed: u64,
    /// The duration of each run in seconds, before the queues run empty
    #[arg(long, default_value_t = 10, value_name = "S", value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Run a soak test of this duration, such as `60m`, with fewer jobs and faults and a status line
    /// every minute
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, conflicts_with = "seconds")]
    soak: Option<Duration>,
    /// The number of producer processes
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = at_least_one)]
    producers: usize,
    /// The number of worker processes
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = at_least_one)]
    workers: usize,
    /// Add a fault to the driver, which the checker must detect
    #[arg(long, value_name = "FAULT")]
    planted: Option<Planted>,
    /// The folder for the ledgers, which are kept for failed runs
    #[arg(long, value_name = "FOLDER")]
    ledgers: Option<PathBuf>,
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ 1..=100) => Ok(number),
        _ => Err("expected a number from 1 to 100".into()),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    match cli.command {
        // Exit without waiting for the thread that reads standard input.
        Some(Command::Play { part }) => std::process::exit(play(&part).await),
        None => match run_all(&cli.run).await {
            Ok(0) => ExitCode::SUCCESS,
            Ok(_) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("chaos: {error}");
                ExitCode::FAILURE
            }
        },
    }
}

async fn play(part: &str) -> i32 {
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
    let part = serde_json::from_str(part).expect("a part decodes");
    match actor::play(part, actor::end_of_input()).await {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("{error}");
            1
        }
    }
}

/// Returns the number of failed runs.
async fn run_all(args: &RunArgs) -> Result<u64, Box<dyn Error>> {
    let all: Vec<String> = backend::NAMES
        .iter()
        .filter(|name| args.scenario.supports(name))
        .map(ToString::to_string)
        .collect();
    let drivers = if args.driver.is_empty() {
        &all
    } else {
        &args.driver
    };
    let root = match &args.ledgers {
        Some(folder) => folder.clone(),
        None => env::temp_dir().join(format!("goqueue-chaos-{}", std::process::id())),
    };
    let mut plans = Vec::new();
    for driver in drivers {
        for seed in args.seed..args.seed.saturating_add(args.seeds) {
            plans.push(Plan {
                driver: driver.clone(),
                seed,
                length: args.soak.unwrap_or(Duration::from_secs(args.seconds)),
                pace: if args.soak.is_some() { SOAK_PACE } else { 1 },
                job_pace: match (args.soak, args.scenario) {
                    (Some(_), _) => SOAK_PACE,
                    (None, Scenario::Mixed) => 1,
                    (None, _) => SCENARIO_PACE,
                },
                scenario: args.scenario,
                recovery: match args.scenario {
                    Scenario::Failover => FAILOVER_RECOVERY,
                    _ => PATIENCE,
                },
                is_enough: None,
                patience: PATIENCE,
                cast: Cast {
                    producers: args.producers,
                    workers: args.workers,
                },
                planted: args.planted,
                program: env::current_exe()?,
                folder: folder(&root, driver, seed),
            });
        }
    }
    // A thread each, since a run blocks while it reads its ledgers, which would delay the faults of others.
    let runs = plans
        .into_iter()
        .map(|plan| spawn_blocking(move || (Handle::current().block_on(run(&plan)), plan)));
    let (mut runs, mut failed) = (stream::iter(runs).buffer_unordered(args.parallel), 0);
    while let Some(ended) = runs.next().await {
        let (verdict, plan) = ended?;
        match verdict {
            Ok(verdict) if report(&plan, &verdict) => fs::remove_dir_all(&plan.folder)?,
            Ok(_) => failed += 1,
            Err(error) => {
                eprintln!("chaos: {}", replay(&plan, &error.to_string()));
                failed += 1;
            }
        }
    }
    println!(
        "{failed} of {} runs failed",
        drivers.len() as u64 * args.seeds
    );
    Ok(failed)
}

/// Prints the result of a run and returns whether it passed.
fn report(plan: &Plan, verdict: &Verdict) -> bool {
    let well = verdict.violations.is_empty();
    let word = if well { "ok" } else { "FAILED" };
    let resumed = verdict
        .resumed
        .map_or_else(String::new, |time| format!("; all worked after {time:.1?}"));
    println!(
        "{} seed {}: {word}{resumed}; {}",
        plan.driver, plan.seed, verdict.figures
    );
    if !well {
        for violation in &verdict.violations {
            println!("  {violation}");
        }
        println!("  faults:");
        for moment in &verdict.faults {
            println!("    {moment}");
        }
        println!("  {}", replay(plan, "ledgers"));
    }
    well
}

fn replay(plan: &Plan, what: &str) -> String {
    let planted = plan.planted.and_then(|fault| fault.to_possible_value());
    let planted = planted.map_or_else(String::new, |fault| {
        format!(" --planted {}", fault.get_name())
    });
    let scenario = format!("{:?}", plan.scenario).to_lowercase();
    let seconds = plan.length.as_secs();
    let length = match plan.pace {
        1 => format!("--seconds {seconds}"),
        _ => format!("--soak {seconds}s"),
    };
    format!(
        "{what}: {}\n  reproduce: cargo xtask chaos --driver {} --seed {} {length} --producers {} \
         --workers {} --scenario {scenario}{planted}",
        plan.folder.display(),
        plan.driver,
        plan.seed,
        plan.cast.producers,
        plan.cast.workers,
    )
}
