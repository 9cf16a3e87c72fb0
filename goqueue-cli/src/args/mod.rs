//! The command line.

pub(crate) mod batch;
pub(crate) mod control;
pub(crate) mod dead;
pub(crate) mod finished;
pub(crate) mod group;
pub(crate) mod history;
pub(crate) mod limit;
pub(crate) mod log;
pub(crate) mod moving;
pub(crate) mod schedule;
pub(crate) mod select;
pub(crate) mod serve;
pub(crate) mod signal;
pub(crate) mod values;
pub(crate) mod web;

use std::{io::IsTerminal, path::PathBuf, sync::OnceLock, time::Duration};

use clap::{Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use goqueue::{Config, QueueName, driver::DriverUrl};

use values::{duration, header, interval, queue_name, url};

/// Inspect and manage goqueue queues on any backend.
///
/// The backend is read from goqueue.toml or GOQUEUE_DRIVER, as in your application. Exit codes: 0
/// success, 1 failure, 2 invalid command line. Colours are used only on a terminal, and not if
/// NO_COLOR is set.
#[derive(Debug, Parser)]
#[command(
    name = "goqueue",
    version,
    propagate_version = true,
    max_term_width = 100
)]
#[command(after_help = "Examples:
  goqueue queues                              list all queues with their job counts
  goqueue stats mail --watch                  watch one queue live
  goqueue web                                 serve the dashboard on 127.0.0.1:8080
  goqueue dead list mail                      list dead letters with their errors
  goqueue dead retry mail --error timeout     retry the jobs that failed with this error
  goqueue doctor                              check the backend, and show how to fix problems
  GOQUEUE_DRIVER=redis://127.0.0.1:6379/0 goqueue queues

Put passwords in goqueue.toml or GOQUEUE_DRIVER, not in --driver: other users of the machine can see
command-line arguments.")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Args)]
pub(crate) struct Global {
    /// Configuration file, instead of goqueue.toml or GOQUEUE_CONFIG
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Backend, instead of the configured one
    #[arg(long, global = true, value_name = "URL", value_parser = url)]
    pub(crate) driver: Option<DriverUrl>,
    /// Print the driver's debug log to standard error
    #[arg(long, short, global = true)]
    pub(crate) verbose: bool,
    /// The settings, so that they are read and warned about once.
    #[arg(skip)]
    pub(crate) loaded: OnceLock<Config>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List all queues with their job counts, and their problems
    #[command(after_help = "Examples:
  goqueue queues
  goqueue queues --json | jq -r '.queues[] | select(.dead > 0).queue'")]
    Queues(Output),
    Stats(Stats),
    Backlog(group::Backlog),
    History(history::History),
    Web(web::Web),
    Serve(serve::Serve),
    /// List the running workers with their load
    ///
    /// Workers report themselves every 15 seconds. A worker that was killed disappears after a
    /// minute.
    #[command(after_help = "Examples:
  goqueue workers
  goqueue workers --json | jq '.workers[] | select(.saturation > 0.9).host'")]
    Workers(Output),
    Peek(Peek),
    Enqueue(Enqueue),
    /// List, retry and delete dead letters: jobs that failed for good
    #[command(subcommand, after_help = dead::EXAMPLES)]
    Dead(dead::Dead),
    /// List and show finished jobs, with their attempts and logs
    #[command(subcommand, after_help = finished::EXAMPLES)]
    Finished(finished::Finished),
    Show(control::Show),
    Pause(control::Pause),
    Resume(control::Resume),
    RunNow(control::RunNow),
    StopRun(control::StopRun),
    Cancel(control::Cancel),
    Reassign(control::Reassign),
    Signal(signal::Signal),
    Send(signal::Send),
    /// List, set, run and pause schedules
    #[command(subcommand, after_help = schedule::SCHEDULES)]
    Schedule(schedule::Schedule),
    /// List, show and cancel batches
    #[command(subcommand, after_help = batch::BATCHES)]
    Batch(batch::Batch),
    /// List, show, rerun, continue and cancel workflows
    #[command(subcommand, after_help = batch::WORKFLOWS)]
    Workflow(batch::Workflow),
    /// List, hold and resume the groups of queues, such as tenants
    #[command(subcommand, after_help = group::EXAMPLES)]
    Group(group::Group),
    /// List, change and hold the limits over all workers
    #[command(subcommand, after_help = limit::EXAMPLES)]
    Limit(limit::Limit),
    Purge(Purge),
    Erase(finished::Erase),
    Move(moving::Move),
    /// Inspect and manage the message log: topics, messages, groups, dead letters, leases
    #[command(subcommand, after_help = log::EXAMPLES)]
    Log(log::Log),
    /// Migrate the backend's tables to the current schema
    ///
    /// Safe to run from several processes at once. Does nothing if the tables are up to date. Also
    /// migrates the backend of `state.url`.
    #[command(after_help = "Examples:
  goqueue migrate
  goqueue migrate --config /etc/shop/goqueue.toml
  goqueue migrate --sql --driver postgres://localhost/shop")]
    Migrate {
        /// Print the statements instead, for a migration tool of your own. Does not connect
        #[arg(long)]
        sql: bool,
        /// Print only the statements after this schema version
        #[arg(long, value_name = "VERSION", default_value_t = 0, requires = "sql")]
        from: u32,
    },
    /// Check the configuration
    #[command(
        subcommand,
        after_help = "Examples:
  goqueue config check"
    )]
    Config(ConfigCommand),
    /// Turn encryption off
    #[command(
        subcommand,
        after_help = "Examples:
  goqueue encryption off"
    )]
    Encryption(EncryptionCommand),
    /// Check the backend for problems, and show how to fix them
    ///
    /// Checks the configuration, the connection and its latency, the server's version and settings,
    /// the permissions and the clock, also for `state.url`. Warns about limits on unknown queues,
    /// stalled batches and workflows, missing encryption keys, and unencrypted jobs among encrypted
    /// ones.
    ///
    /// Exits with 1 if there is a problem, with 0 if there are only warnings. Leaves no data
    /// behind.
    #[command(after_help = "Examples:
  goqueue doctor
  goqueue doctor --json | jq '.findings[] | select(.status != \"good\")'")]
    Doctor(Output),
    /// Print the completion script of a shell
    #[command(after_help = "Examples:
  goqueue completions bash > /etc/bash_completion.d/goqueue
  goqueue completions zsh > ~/.zfunc/_goqueue
  goqueue completions fish > ~/.config/fish/completions/goqueue.fish")]
    Completions {
        /// Shell that runs the script
        shell: Shell,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Output {
    /// Print JSON; docs/src/json-output.md describes the fields
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Confirm {
    /// Skip the confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
}

/// Show job counts, once or continuously
///
/// With --watch, READY/S is the change of READY per second over the last 30 seconds. It is omitted
/// while READY is an estimate. DEAD/MIN is the change of DEAD per minute. If the output is piped,
/// each update prints one line per queue. If the backend goes down meanwhile, the command waits for
/// it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue stats mail
  goqueue stats --watch                    watch all queues live; q quits
  goqueue stats mail images --watch --interval 500ms
  goqueue stats --watch --json             one JSON object per update
  goqueue stats --watch --count 10 > load.txt")]
pub(crate) struct Stats {
    /// Queues to show; all if none is given
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queues: Vec<QueueName>,
    /// Keep updating; on a terminal as a live view
    #[arg(long, short)]
    pub(crate) watch: bool,
    /// Time between updates, at least 100ms
    #[arg(long, requires = "watch", default_value = "2s", value_parser = interval)]
    pub(crate) interval: Duration,
    /// Count every job for each update, instead of estimating large backlogs (marked with ~)
    #[arg(long, requires = "watch")]
    pub(crate) exact: bool,
    /// Exit after N updates
    #[arg(long, requires = "watch", value_name = "N")]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) output: Output,
}

impl Stats {
    /// Whether the live view is drawn on a terminal, instead of printing lines.
    pub(crate) fn takes_screen(&self) -> bool {
        self.watch && !self.output.json && std::io::stdout().is_terminal()
    }
}

/// List the jobs of a queue without consuming them
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue peek mail
  goqueue peek mail --state scheduled --limit 100
  goqueue peek --all-queues --state live --tag order:4711
  goqueue peek mail --state running --json | jq '.jobs[].payload'")]
pub(crate) struct Peek {
    #[command(flatten)]
    pub(crate) queues: select::Queues,
    /// Job state: ready, scheduled, retrying, running, or live for all of them. With --running-for,
    /// the default is running
    #[arg(long, default_value = "ready", default_value_if("running_for", clap::builder::ArgPredicate::IsPresent, "running"), value_parser = select::states)]
    pub(crate) state: select::States,
    #[command(flatten)]
    pub(crate) conditions: select::Conditions,
    #[command(flatten)]
    pub(crate) page: PageArgs,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct PageArgs {
    /// Maximum number of entries
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
    /// Continue a list: the `next` value of the previous page
    #[arg(long, value_name = "NEXT")]
    pub(crate) after: Option<String>,
}

/// Enqueue a job
///
/// The input is UTF-8, with or without a byte-order mark, or UTF-16 with one. With --lines, it has
/// to be UTF-8, may have any length, and empty lines are skipped.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue enqueue mail.welcome '{\"user_id\": 1}' --queue mail
  goqueue enqueue report.nightly null --delay 5m
  goqueue enqueue mail.welcome - --queue mail --unique-key welcome-1 < job.json
  goqueue enqueue mail.welcome --queue mail --lines users.jsonl")]
pub(crate) struct Enqueue {
    /// Job name, as declared on the job's type
    pub(crate) name: String,
    /// Payload; `-` reads it from standard input. With --lines, the file to read
    #[arg(value_name = "JSON", required_unless_present = "lines")]
    pub(crate) payload: Option<String>,
    /// Enqueue one job per line of a file or of standard input; stop at the first invalid line
    #[arg(long, conflicts_with = "unique_key")]
    pub(crate) lines: bool,
    /// Target queue; the command cannot see which queue the job's type declares
    #[arg(long, default_value = "default", value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Delay before the first run, such as 30s or 5m
    #[arg(long, value_parser = duration)]
    pub(crate) delay: Option<Duration>,
    /// Enqueue nothing if a waiting or running job of the queue has this key
    #[arg(long, value_name = "KEY")]
    pub(crate) unique_key: Option<String>,
    /// Jobs of the queue with the same key run one at a time, in order
    #[arg(long, value_name = "KEY")]
    pub(crate) ordering_key: Option<String>,
    /// Replace the waiting job that has the unique key; if that job is already running, the new job
    /// runs after it
    #[arg(long, requires = "unique_key")]
    pub(crate) replace: bool,
    /// Priority within the queue: high, normal or low
    #[arg(long)]
    pub(crate) priority: Option<goqueue::Priority>,
    /// Group of the job, such as a tenant; the groups of a queue take turns
    #[arg(long, value_name = "KEY", conflicts_with_all = ["ordering_key", "replace"])]
    pub(crate) group: Option<String>,
    /// Maximum number of running jobs of the group, 100 if omitted
    #[arg(long, value_name = "N", requires = "group")]
    pub(crate) group_concurrency: Option<u32>,
    /// How often jobs of the group may start, such as 10/s
    #[arg(long, value_name = "RATE", requires = "group")]
    pub(crate) group_rate: Option<String>,
    /// Maximum number of attempts, including the first
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_attempts: Option<u32>,
    /// Time limit of each attempt
    #[arg(long, value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// Tag by which the job is found and erased; may be repeated
    #[arg(long = "tag", value_name = "TAG")]
    pub(crate) tags: Vec<String>,
    /// Header of the job; may be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    pub(crate) headers: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Remove all waiting jobs of a queue; running jobs and dead letters are kept
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue purge mail
  goqueue purge mail --yes")]
pub(crate) struct Purge {
    /// Name of the queue
    #[arg(value_parser = queue_name)]
    pub(crate) queue: QueueName,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check all settings without connecting, and show each value and its source
    ///
    /// Also checks the settings for `state.url`. Passwords are hidden.
    #[command(after_help = "Examples:
  goqueue config check
  goqueue config check --config /etc/shop/goqueue.toml --json")]
    Check(Output),
}

#[derive(Debug, Subcommand)]
pub(crate) enum EncryptionCommand {
    /// Let programs without keys enqueue again
    ///
    /// Once a program has encrypted, the backend refuses programs without keys. Run this when all
    /// programs have `encryption.write = "none"`.
    #[command(after_help = "Examples:
  goqueue encryption off")]
    Off,
}

/// Whether this is a subcommand that deletes something, or an argument that makes it delete
/// everything or skip the confirmation.
pub(crate) fn is_destructive(name: &str) -> bool {
    fn asks_first(command: &clap::Command, name: &str) -> bool {
        let has_yes = || command.get_arguments().any(|arg| arg.get_id() == "yes");
        let mut subcommands = command.get_subcommands();
        command.get_name() == name && has_yes() || subcommands.any(|sub| asks_first(sub, name))
    }

    name == "--yes" || name.starts_with("--all") || asks_first(&Cli::command(), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visit(command: &clap::Command, path: &str, seen: &mut Vec<String>) {
        let help = command.get_after_help().map(ToString::to_string);
        let help = help.unwrap_or_default();
        assert!(help.contains("Examples:\n"), "`{path}` has no examples");

        let too_long = help.lines().find(|line| line.len() > 100);
        assert_eq!(too_long, None, "`{path}`: longer than 100 characters");

        seen.push(path.to_owned());
        for sub in command.get_subcommands() {
            visit(sub, &format!("{path} {}", sub.get_name()), seen);
        }
    }

    #[test]
    fn every_command_has_examples_and_they_are_commands() {
        Cli::command().debug_assert();

        let mut seen = Vec::new();
        visit(&Cli::command(), "goqueue", &mut seen);
        assert!(seen.contains(&"goqueue dead retry".to_owned()), "{seen:?}");
    }
}
