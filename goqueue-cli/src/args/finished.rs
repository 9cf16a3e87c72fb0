//! `goqueue finished` and `goqueue erase`.

use std::time::SystemTime;

use clap::{Args, Subcommand};
use goqueue::{JobId, QueueName, finished::FinishedOutcome};

use super::{
    Confirm, Output,
    values::{expected, job_id, queue_name, some_text, time},
};

pub(super) const EXAMPLES: &str = "Examples:
  goqueue finished list --tag order:4711
  goqueue finished show ID";

#[derive(Debug, Subcommand)]
pub(crate) enum Finished {
    List(List),
    Show(Show),
}

/// List finished jobs, the latest first
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue finished list --tag order:4711
  goqueue finished list --name mail.welcome --outcome dead --since 2h
  goqueue finished list --queue mail --json | jq '.jobs[].attempts[].log'")]
pub(crate) struct List {
    /// Only jobs with this tag
    #[arg(long, value_parser = some_text)]
    pub(crate) tag: Option<String>,
    /// Only jobs with this name
    #[arg(long, value_parser = some_text)]
    pub(crate) name: Option<String>,
    /// Only jobs of this queue
    #[arg(long, value_parser = queue_name)]
    pub(crate) queue: Option<QueueName>,
    /// Only jobs with this outcome: succeeded, discarded, cancelled or dead
    #[arg(long, value_parser = outcome)]
    pub(crate) outcome: Option<FinishedOutcome>,
    /// Only jobs that ended since this time: `2h` for two hours ago, a date, or a time like
    /// 2026-12-24T18:00:00+01:00; in UTC unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(crate) since: Option<SystemTime>,
    /// Only jobs that ended before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(crate) until: Option<SystemTime>,
    /// Maximum number of jobs, up to 1000
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) limit: u16,
    /// Continue a list: the `next` value of the previous page
    #[arg(long, value_name = "NEXT")]
    pub(crate) after: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Show a finished job with its timeline: steps, waits, attempts and logs
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue finished show ID
  goqueue finished show --tag order:4711     the latest job with this tag
  goqueue finished show ID --json | jq .output")]
pub(crate) struct Show {
    /// The id of the job
    #[arg(value_parser = job_id, required_unless_present = "tag")]
    pub(crate) id: Option<JobId>,
    /// Show the latest job with this tag
    #[arg(long, conflicts_with = "id", value_parser = some_text)]
    pub(crate) tag: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Delete the dead letters, finished jobs, and ended batches and workflows with a tag
///
/// Unfinished jobs, batches and workflows are kept and listed. If there are any, the command exits
/// with 1.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue erase --tag customer:7
  goqueue erase --tag customer:7 --yes --json")]
pub(crate) struct Erase {
    /// The tag
    #[arg(long, value_parser = some_text)]
    pub(crate) tag: String,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

fn outcome(text: &str) -> Result<FinishedOutcome, String> {
    text.parse().map_err(expected)
}
