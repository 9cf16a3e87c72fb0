//! The `goqueue` command: inspects and manages queues on any backend.

/// Writes a line to standard error, with control characters escaped. Unlike `eprintln!` it does not
/// panic when standard error is closed.
macro_rules! say {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), "{}", $crate::output::escaped(&format!($($text)*)));
    }};
}

mod args;
mod backend;
mod commands;
mod confirm;
mod failure;
mod lag;
mod output;
mod progress;

use std::process::ExitCode;

use clap::Parser;
use goqueue::__private::init;
use tracing_subscriber::{EnvFilter, fmt};

use args::Cli;

/// The exit code of a process that SIGTERM has ended, as shells report it.
const TERMINATED: i32 = 128 + 15;

fn main() -> ExitCode {
    init::listen();
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return failure::usage(error),
    };

    let level = match &cli.command {
        // Log lines would garble the live view.
        args::Command::Stats(stats) if stats.takes_screen() => "off",
        _ if cli.global.verbose => "debug",
        // Logs each change, with its author.
        args::Command::Web(_) | args::Command::Serve(_) => {
            "warn,goqueue_web=info,goqueue_serve=info"
        }
        // Logs why it waits, and each duplicate that it drops.
        args::Command::Move(_) => "warn,goqueue_core::features::admin::mover=info",
        _ => "warn",
    };
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(level));
    fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .with_ansi(output::style::has_colour(&std::io::stderr()))
        .init();

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if !matches!(cli.command, args::Command::Serve(_)) {
        runtime.worker_threads(2);
    }
    let done = match runtime.enable_all().build() {
        Ok(runtime) => {
            // As process 1 of a container, the command has to end itself where a signal would.
            runtime.spawn(async {
                init::unhandled_signal().await;
                std::process::exit(TERMINATED)
            });
            runtime.block_on(commands::run(cli))
        }
        Err(error) => Err(failure::Failure::new(format!(
            "failed to start threads: {error}"
        ))),
    };

    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
