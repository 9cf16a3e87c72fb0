//! Limits over all workers.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use goqueue::{QueueName, limit::Rate};

use super::{
    Output,
    values::{duration, expected, queue_name, some_text},
};

pub(super) const EXAMPLES: &str = "Examples:
  goqueue limit list
  goqueue limit set stripe --concurrency 5
  goqueue limit reset stripe";

#[derive(Debug, Subcommand)]
pub(crate) enum Limit {
    /// List the limits, which workers are using them, and until when
    ///
    /// PERMITS is how much of the concurrency is taken: one permit per job that is running or about
    /// to run. STARTS is how much of the rate is used, and UNITS how much handlers have spent.
    #[command(after_help = "Examples:
  goqueue limit list
  goqueue limit list --json | jq '.limits[].holders'")]
    List(Output),
    Set(Set),
    /// Undo `set`: the limit in the configuration applies again, if there is one
    #[command(after_help = "Examples:
  goqueue limit reset stripe
  goqueue limit reset tokens --group acme")]
    Reset {
        /// Name of the limit
        name: String,
        /// Only give this group the limit's budget again, in place of its own
        #[arg(long, value_name = "KEY", value_parser = some_text)]
        group: Option<String>,
    },
    /// Stop starting the jobs of a limit's queues for a while
    #[command(after_help = "Examples:
  goqueue limit hold stripe --for 10m")]
    Hold {
        /// Name of the limit
        name: String,
        /// How long, such as 30s or 2h
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        duration: Duration,
    },
    /// End a hold early
    #[command(after_help = "Examples:
  goqueue limit resume stripe")]
    Resume {
        /// Name of the limit
        name: String,
    },
}

/// Create or change a limit; workers apply it within two seconds
///
/// A new limit needs --queues. The command warns about a queue that has never had a job and has no
/// worker. Omitted options keep their values. The result overrides the configuration until
/// `goqueue limit reset`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true), after_help = "Examples:
  goqueue limit set stripe --queues cards,refunds --concurrency 10 --rate 90/10s
  goqueue limit set llm --queues llm --concurrency 10 --units 60000/1m
  goqueue limit set tokens --group acme --budget 5000000/30d
  goqueue limit set stripe --no-rate")]
pub(crate) struct Set {
    /// Name of the limit
    pub(crate) name: String,
    /// Queues whose jobs are counted together, separated by commas
    #[arg(long, group = "change", value_delimiter = ',', value_parser = queue_name)]
    pub(crate) queues: Vec<QueueName>,
    /// Maximum number of jobs that run at once
    #[arg(long, group = "change", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) concurrency: Option<u32>,
    /// How often jobs may start, such as 10/s or 90/10s
    #[arg(long, group = "change", value_parser = rate)]
    pub(crate) rate: Option<Rate>,
    /// How many units, such as tokens, handlers may spend, such as 60000/1m; needs a concurrency
    #[arg(long, group = "change", value_name = "RATE", value_parser = rate)]
    pub(crate) units: Option<Rate>,
    /// How many units the jobs of each group may spend, such as 1000000/30d; only with --queues or
    /// --group
    #[arg(long, group = "change", value_name = "RATE", value_parser = rate, conflicts_with_all = ["concurrency", "rate", "units", "no_concurrency", "no_rate"])]
    pub(crate) budget: Option<Rate>,
    /// Give the budget only to this group, and leave the limit as it is
    #[arg(long, value_name = "KEY", value_parser = some_text, requires = "budget", conflicts_with_all = ["queues", "concurrency", "rate", "units", "no_concurrency", "no_rate"])]
    pub(crate) group: Option<String>,
    /// Keep only the rate
    #[arg(long, group = "change", conflicts_with = "concurrency")]
    pub(crate) no_concurrency: bool,
    /// Keep only the concurrency
    #[arg(long, group = "change", conflicts_with = "rate")]
    pub(crate) no_rate: bool,
}

fn rate(text: &str) -> Result<Rate, String> {
    text.parse().map_err(expected)
}
