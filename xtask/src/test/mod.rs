//! `cargo xtask test`.

mod build;
mod passes;
mod repetitions;
mod results;
mod runner;

use std::error::Error;
use std::num::NonZeroUsize;

use cargo_metadata::Metadata;
use clap::Parser;
use clap::builder::PossibleValuesParser;

use crate::{services, session};
use build::{Scope, Test};
pub(crate) use build::{programs_with_servers, second_tier_args};
use passes::{IN_GATE, PASSES, Pass};
use results::Results;

#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask test", no_binary_name = true)]
pub(crate) struct Options {
    /// Run the second tier instead of the first: unit tests, repetitions, slow tests, other
    /// servers, the rigs, the examples and the documentation
    #[arg(long, conflicts_with = "pass")]
    extended: bool,
    /// Run only these passes
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(PASSES.map(|pass| pass.name)))]
    pass: Vec<String>,
    /// Test only this crate
    #[arg(short, long, value_name = "CRATE")]
    package: Vec<String>,
    /// Run each test this many times. Every run has to pass
    #[arg(long, value_name = "N")]
    repeat: Option<NonZeroUsize>,
    /// Run this many tests at once [default: a fixed number for each pass]
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Print a line for each test
    #[arg(short, long)]
    verbose: bool,
    /// Run only the tests whose name contains one of these texts
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// The same arguments, after `--`.
    #[arg(last = true, hide = true)]
    rest: Vec<String>,
}

impl Options {
    fn selects(&self, pass: &Pass) -> bool {
        match self.pass.is_empty() {
            true => self.extended == (pass.name != PASSES[0].name),
            false => self.pass.iter().any(|name| name == pass.name),
        }
    }
}

/// Builds the tests, and returns those of the selected crates and names.
async fn selected(options: &Options, workspace: &Metadata) -> Result<Vec<Test>, Box<dyn Error>> {
    let is_second_tier = PASSES[1..].iter().any(|pass| options.selects(pass));
    let is_whole = options.package.is_empty() && options.filters.is_empty();
    let is_for_release = PASSES[IN_GATE..].iter().any(|pass| options.selects(pass));
    let scope = match (is_second_tier, is_whole) {
        _ if is_for_release => Scope::Workspace,
        (true, _) => Scope::Gate,
        (false, true) => Scope::FirstTier,
        (false, false) => Scope::DefaultMembers,
    };
    let mut tests = build::tests(&options.package, scope, workspace).await?;

    // Only these are all the tests that the lists may name.
    let has_all = is_second_tier && options.package.is_empty();
    if has_all && let Some(text) = repetitions::outdated(&tests) {
        return Err(
            format!("`{text}` is listed for the second tier, but no test has that name").into(),
        );
    }

    // The first tier also runs the repetitions, slow tests and unit tests that are asked for by crate
    // or name.
    if is_whole || is_second_tier {
        repetitions::mark(tests.iter_mut().filter(|test| !passes::is_extra(test)));
    }
    if !options.filters.is_empty() {
        tests.retain(|test| options.filters.iter().any(|text| test.name.contains(text)));
    }
    Ok(tests)
}

/// Builds the tests and runs each of them once in each selected pass. Returns the exit code.
pub(crate) async fn run(mut options: Options, workspace: &Metadata) -> Result<u8, Box<dyn Error>> {
    if !options.rest.is_empty() {
        options = Options::parse_from(std::env::args().skip(2).filter(|arg| arg != "--"));
    }
    let tests = selected(&options, workspace).await?;
    let (mut results, mut summaries, mut exit) = (Results::new(options.verbose), Vec::new(), 0);
    for pass in PASSES.iter().filter(|pass| options.selects(pass)) {
        let tests: Vec<_> = tests.iter().filter(|test| (pass.runs)(test)).collect();
        if tests.is_empty() {
            continue;
        }
        let mut servers = services::named(pass.services)?;
        servers.retain(|service| tests.iter().any(|test| test.needs(service)));
        let tests = tests.repeat(options.repeat.map_or(1, usize::from));
        let title = format!("pass `{}`", pass.name);
        let (code, summary) = session::run(&title, servers, workspace, async |session| {
            runner::run(pass, tests, options.jobs, session, &mut results).await
        })
        .await?;
        summaries.push(summary);
        exit = exit.max(code);
        let is_interrupted = code > 128;
        if is_interrupted {
            break;
        }
    }
    if summaries.is_empty() {
        return Err(
            "no test of this tier matches the selection; `--extended` selects the second tier"
                .into(),
        );
    }
    println!("\n{results}\n{}", summaries.join("\n"));
    Ok(exit)
}
