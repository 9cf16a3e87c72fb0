//! What jobs wait for, and their groups.

use std::time::Duration;

use clap::{Args, Subcommand};
use goqueue::{QueueName, backlog::MAX_GROUPS};

use super::{
    Output,
    values::{duration, queue_name},
};

pub(super) const EXAMPLES: &str = "Examples:
  goqueue group list imports
  goqueue group hold imports acme --for 10m
  goqueue group resume imports acme";

/// Count the jobs that could start now, and what the others wait for
///
/// More workers only help with the startable jobs. Large backlogs are estimated, and marked with ~.
/// SIGNAL and CHILD end in + if more than 2,000 jobs wait for signals or for child jobs.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue backlog
  goqueue backlog mail --json | jq '.queues[0].startable'")]
pub(crate) struct Backlog {
    /// Queues to show; all if none is given
    #[arg(value_name = "QUEUE", value_parser = queue_name)]
    pub(crate) queues: Vec<QueueName>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Group {
    /// List the largest groups, the held ones and those with their own budget
    ///
    /// PLACES is how much of the group's concurrency is taken. A count ends in + if there are more
    /// jobs than were counted.
    #[command(after_help = "Examples:
  goqueue group list
  goqueue group list imports --limit 5 --json")]
    List {
        /// Queues to show; all if none is given
        #[arg(value_name = "QUEUE", value_parser = queue_name)]
        queues: Vec<QueueName>,
        /// Maximum number of groups of each queue, beside the held ones
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u8).range(..=MAX_GROUPS as i64))]
        limit: u8,
        #[command(flatten)]
        output: Output,
    },
    /// Show one group
    #[command(after_help = "Examples:
  goqueue group show imports acme")]
    Show {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        output: Output,
    },
    /// Stop starting the jobs of a group, within two seconds
    #[command(after_help = "Examples:
  goqueue group hold imports acme
  goqueue group hold imports acme --for 10m")]
    Hold {
        #[command(flatten)]
        which: Which,
        /// Resume after this time, such as 30s or 2h
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        duration: Option<Duration>,
    },
    /// End the hold of a group
    #[command(after_help = "Examples:
  goqueue group resume imports acme")]
    Resume(Which),
}

#[derive(Debug, Args)]
pub(crate) struct Which {
    /// Queue of the group
    #[arg(value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// Key of the group
    pub(crate) key: String,
}
