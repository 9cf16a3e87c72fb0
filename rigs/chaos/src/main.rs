//! The command `goqueue-chaos`, which `cargo xtask chaos` runs. See the library of this crate.

use std::{env, error::Error, fs, num::NonZeroUsize, process::ExitCode};

use clap::{Parser, ValueEnum};
use futures_util::{StreamExt, stream};
use goqueue_chaos::{Plan, backend, run, supports};
use goqueue_sim::{Excused, Feature, Outcome, Pairs, Planted, Program, Scenario};
use tokio::{runtime::Builder, task::spawn_blocking};

/// Run random programs on real servers, and check that no guarantee is violated while workers,
/// connections and servers fail
#[derive(Debug, Parser)]
#[command(name = "goqueue-chaos", bin_name = "cargo xtask chaos")]
struct Cli {
    /// The backends to test; all by default
    #[arg(long, value_name = "NAME")]
    driver: Vec<String>,
    /// The kind of faults
    #[arg(long, value_enum, default_value = "mixed")]
    scenario: Scenario,
    /// The number of runs at the same time
    #[arg(long, default_value = "1", value_name = "N")]
    parallel: NonZeroUsize,
    /// The number of runs on each backend, each with the next seed
    #[arg(long, default_value_t = 1, value_name = "N")]
    seeds: u64,
    /// The seed of the first run
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    seed: u64,
    /// Turn these features on in every program
    #[arg(long, value_name = "FEATURE", value_delimiter = ',')]
    with: Vec<Feature>,
    /// Add a fault to the driver, which the checker must detect
    #[arg(long, value_name = "FAULT")]
    planted: Option<Planted>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let cli = Cli::parse();
    let all = backend::NAMES
        .iter()
        .filter(|name| supports(name, cli.scenario))
        .map(ToString::to_string);
    let drivers = if cli.driver.is_empty() {
        all.collect()
    } else {
        cli.driver.clone()
    };
    let seeds = cli.seed..cli.seed.saturating_add(cli.seeds);
    let plans = drivers
        .iter()
        .flat_map(|driver| seeds.clone().map(move |seed| (driver.clone(), seed)));
    let runs = plans.map(|(driver, seed)| {
        let plan = Plan {
            driver,
            seed,
            scenario: cli.scenario,
            with: cli.with.clone(),
            planted: cli.planted,
        };
        // A runtime each, which ends the connections of a run with it.
        spawn_blocking(move || {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(Into::into);
            (
                runtime.and_then(|runtime| runtime.block_on(run(&plan))),
                plan,
            )
        })
    });
    let mut runs = stream::iter(runs).buffer_unordered(cli.parallel.get());
    let (mut count, mut failed, mut pairs) = (0, 0, Pairs::default());
    let mut excused = Excused::default();
    while let Some(ended) = runs.next().await {
        let (result, plan) = ended?;
        count += 1;
        match result {
            Ok((program, outcome)) => {
                pairs.add(&program.features);
                excused.add(&outcome.excused);
                failed += u64::from(!outcome.violations.is_empty());
                report(&plan, &program, &outcome)?;
            }
            Err(error) => {
                println!("{} seed {}: FAILED to run: {error}", plan.driver, plan.seed);
                failed += 1;
            }
        }
    }
    println!("{pairs}\n{excused}\n{failed} of {count} runs failed");
    Ok(if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Prints the result of a run. If it has failed, saves its program and its history.
fn report(plan: &Plan, program: &Program, outcome: &Outcome) -> std::io::Result<()> {
    let (
        Plan { driver, seed, .. },
        Outcome {
            history,
            violations,
            ..
        },
    ) = (plan, outcome);
    let word = if violations.is_empty() {
        "ok"
    } else {
        "FAILED"
    };
    println!("{driver} seed {seed}: {word}; {}", history.figures());
    if violations.is_empty() {
        return Ok(());
    }
    for violation in violations.iter().take(10) {
        println!("  {violation}");
    }
    let file = env::temp_dir().join(format!(
        "goqueue-chaos-{}-{driver}-{seed}.txt",
        std::process::id()
    ));
    fs::write(&file, format!("{program}\n{history}"))?;
    let flags = [
        flag("scenario", [&plan.scenario]),
        flag("with", &plan.with),
        flag("planted", &plan.planted),
    ];
    println!("  history: {}", file.display());
    println!(
        "  reproduce: cargo xtask chaos --driver {driver} --seed {seed}{}",
        flags.concat()
    );
    Ok(())
}

fn flag<'a, T: ValueEnum + 'a>(name: &str, values: impl IntoIterator<Item = &'a T>) -> String {
    let values = values.into_iter().filter_map(ValueEnum::to_possible_value);
    values
        .map(|value| format!(" --{name} {}", value.get_name()))
        .collect()
}
