//! The development tasks of this workspace, run as `cargo xtask …`.

mod book;
mod check;
mod compat;
mod group;
mod oldest;
mod package;
mod recipes;
mod release;
mod safeguards;
mod services;
mod session;
mod test;

use std::env;
use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;

use cargo_metadata::{Metadata, MetadataCommand};
use clap::{Args, Parser, Subcommand};
use tokio::process::Command;

/// The drivers of the chaos tests, and the services that install their servers.
const CHAOS: [(&str, &str); 6] = [
    ("redis", "redis"),
    ("postgres", "postgres"),
    ("mysql", "mariadb"),
    ("mysql9", "mysql"),
    ("sqs", "sqs"),
    ("sqs-fifo", "sqs"),
];

/// Development tasks for this workspace
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run the tests with the services that they need
    ///
    /// Starts the services before the tests and stops them afterwards. A service whose environment
    /// variable, such as GOQUEUE_TEST_REDIS_URL, is already set is not started.
    Test(test::Options),
    /// Run a command with the given services and their URLs in its environment
    With {
        /// The names of the services
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        /// The command and its arguments
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Run random programs on virtual time, and check the guarantees
    ///
    /// Passes its arguments to the program `goqueue-sim`; `cargo xtask simulate --help` lists them.
    #[command(disable_help_flag = true)]
    Simulate {
        /// Arguments for `goqueue-sim`, as in `cargo xtask simulate --for 30m`
        #[arg(
            trailing_var_arg = true,
            allow_hyphen_values = true,
            value_name = "ARGS"
        )]
        args: Vec<String>,
    },
    /// Switch safeguards of the core off one at a time, and count those that the simulation notices
    Safeguards(safeguards::Options),
    /// Run the programs of the simulation on real servers, while workers, connections and servers
    /// fail
    ///
    /// Passes its arguments to the program `goqueue-chaos`; `cargo xtask chaos --help` lists them.
    #[command(disable_help_flag = true)]
    Chaos {
        /// Arguments for `goqueue-chaos`, as in `cargo xtask chaos --driver redis --seeds 20`
        #[arg(
            trailing_var_arg = true,
            allow_hyphen_values = true,
            value_name = "ARGS"
        )]
        args: Vec<String>,
    },
    /// Check formatting, lints, documentation and licences, and builds with other features
    ///
    /// The builds are those of the facade with each feature, and of the guide's first program with
    /// the latest version of every dependency. The SQLite driver is also resolved beside other
    /// crates that use SQLite. These require network access.
    Check(CheckArgs),
    /// Run all checks of a release that `.ci/run` leaves out, or continue an interrupted run
    Release(release::Options),
    /// Check the code with the stated Rust version, also for other systems
    ///
    /// Checks the facade with its lowest direct dependencies for this system and for Windows, and
    /// the first tier with its tests for ARM Linux and Apple silicon.
    Oldest,
    /// Build the README's first program for ARM Linux, and run it under qemu; needs Debian
    Arm,
    /// Build the guides as a site and check its links; needs mdBook
    Book,
    /// Check the programs in the docs of the last release, a rolling deploy from it and a rollback
    Compat {
        /// Run only these checks
        #[arg(value_name = "CHECK")]
        only: Vec<compat::Check>,
    },
    /// Write the fixtures of the last release in `rigs/compat`, with its own code
    Fixtures,
    /// Test the recipes for SQL clients and for existing applications
    Recipes,
    /// Package the crates, and use them outside the checkout: from the archives and from a git URL
    Package(package::Options),
}

#[derive(Debug, Args)]
struct CheckArgs {
    /// Also check for known vulnerabilities. This downloads the advisory database and fails without
    /// network access
    #[arg(long)]
    advisories: bool,
    /// Only run rustfmt, clippy, rustdoc and cargo-deny on the workspace
    #[arg(long)]
    lints: bool,
    /// Only check the builds with other features and dependencies
    #[arg(long, conflicts_with_all = ["lints", "advisories"])]
    builds: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(Cli::parse().task).await {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(task: Task) -> Result<u8, Box<dyn Error>> {
    let workspace = MetadataCommand::new()
        .cargo_path(cargo())
        .no_deps()
        .exec()?;
    match task {
        Task::Test(options) => test::run(options, &workspace).await,
        Task::With { services, command } => {
            let names: Vec<&str> = services.iter().map(String::as_str).collect();
            let mut run = Command::new(&command[0]);
            run.args(&command[1..]);
            with(&names, &command[0], run, &workspace).await
        }
        Task::Simulate { args } => {
            let mut run = Command::new(cargo());
            run.args([
                "run",
                "--quiet",
                "--release",
                // The core asserts its invariants.
                "--config=profile.release.package.goqueue-core.debug-assertions=true",
                "--package",
                "goqueue-sim",
                "--",
            ]);
            run.args(&args).current_dir(&workspace.workspace_root);
            with(&[], "simulate", run, &workspace).await
        }
        Task::Safeguards(options) => safeguards::check(&options, &workspace),
        Task::Chaos { args } => {
            let mut run = Command::new(cargo());
            run.args(["run", "--quiet", "--package", "goqueue-chaos", "--"]);
            run.args(&args).current_dir(&workspace.workspace_root);
            with(&chaos_services(&args), "chaos", run, &workspace).await
        }
        Task::Compat { only } => Ok(compat::check(&only, &workspace).await),
        Task::Book => book::build(&workspace).map(|()| 0),
        Task::Fixtures => compat::fixtures(&workspace).await,
        Task::Oldest => check::run(&oldest::checks(&workspace)?, &workspace).await,
        Task::Arm => check::run(&[oldest::first_program_on_arm(&workspace)?], &workspace).await,
        Task::Recipes => recipes::test(&workspace).await,
        Task::Package(options) => package::check(&options, &workspace).map(|()| 0),
        Task::Release(options) => release::check(&options, &workspace).await,
        Task::Check(args) => {
            let mut steps = Vec::new();
            if !args.builds {
                steps.extend(check::lints(args.advisories, &workspace));
                steps.extend(check::peers(&workspace));
            }
            if !args.lints {
                steps.push(check::facade("--no-default-features"));
                steps.extend(check::features(&workspace));
                steps.push(check::first_program(&workspace)?);
                steps.extend(check::beside_sqlite(&workspace)?);
            }
            check::run(&steps, &workspace).await
        }
    }
}

/// Runs a command with the services of these names.
async fn with(
    names: &[&str],
    title: &str,
    mut command: Command,
    workspace: &Metadata,
) -> Result<u8, Box<dyn Error>> {
    let (code, summary) =
        session::run(title, services::named(names)?, workspace, async |session| {
            session.tasks.run(command.envs(session.environment)).await
        })
        .await?;
    eprintln!("{summary}");
    Ok(code)
}

/// Returns the services for the drivers that the arguments select. Without `--driver`, all are
/// selected.
fn chaos_services(args: &[String]) -> Vec<&'static str> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        return Vec::new();
    }
    let selects_all = !args.iter().any(|arg| arg.starts_with("--driver"));
    let is_selected = |driver: &str| {
        let mut names = args.iter().map(|arg| arg.trim_start_matches("--driver="));
        selects_all || names.any(|name| name == driver)
    };
    let selected = CHAOS.iter().filter(|(driver, _)| is_selected(driver));
    let mut services: Vec<_> = selected.map(|(_, service)| *service).collect();
    services.dedup();
    services
}

/// Returns the cargo that runs this command, so that its children use the same toolchain.
fn cargo() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn chaos_tests_get_the_services_of_their_drivers() {
        let services = |line: &str| chaos_services(&words(line));
        assert_eq!(
            services("--seeds 3"),
            ["redis", "postgres", "mariadb", "mysql", "sqs"]
        );
        assert_eq!(
            services("--driver mysql --driver=sqs-fifo"),
            ["mariadb", "sqs"]
        );
        assert!(services("--driver memory").is_empty() && services("--help").is_empty());
    }
}
