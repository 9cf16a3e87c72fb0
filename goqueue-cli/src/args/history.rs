//! The history of runs.

use goqueue::{QueueName, history::Period};

use super::{Output, values::queue_name};

/// Show what ran in the last hour, day or 30 days
///
/// Workers report their runs every 15 seconds, and when they stop. WAIT and DURATION are medians,
/// each followed by the 95th percentile.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  goqueue history
  goqueue history --period month --queue mail --by-time
  goqueue history --name mail.welcome --json | jq .runs.duration_ms.p95")]
pub(crate) struct History {
    /// How far back: hour, day or month (30 days)
    #[arg(long, default_value = "hour")]
    pub(crate) period: Period,
    /// Only this queue
    #[arg(long, value_parser = queue_name)]
    pub(crate) queue: Option<QueueName>,
    /// Only jobs with this name
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Print a line per time interval, instead of per job name
    #[arg(long)]
    pub(crate) by_time: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}
