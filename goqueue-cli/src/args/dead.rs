//! `goqueue dead …`

use clap::{Args, Subcommand};
use goqueue::{JobId, QueueName, dead_letter::DeadReason};
use goqueue_report::select::Selector;

use crate::failure::{Failure, Result};

use super::{
    Confirm, Output, PageArgs,
    select::{CONDITIONS, Conditions, Queues},
    values::{job_id, queue_name, reason},
};

pub(super) const EXAMPLES: &str = "Examples:
  goqueue dead list mail
  goqueue dead show mail 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue dead retry mail --error 'connection refused'
  goqueue dead delete mail --reason undecodable";

#[derive(Debug, Subcommand)]
pub(crate) enum Dead {
    List(List),
    Show(Show),
    Retry(Retry),
    Delete(Delete),
    Purge(Purge),
}

/// List dead letters, the oldest job first
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue dead list mail
  goqueue dead list mail --name mail.welcome --error timeout --limit 100
  goqueue dead list mail --json | jq -r '.dead_letters[].error' | sort | uniq -c")]
pub(crate) struct List {
    #[command(flatten)]
    pub(crate) queues: Queues,
    #[command(flatten)]
    pub(crate) filter: Filter,
    #[command(flatten)]
    pub(crate) page: PageArgs,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Show one dead letter in full: payload, error, history, headers
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue dead show mail 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue dead show mail 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e --json | jq .payload")]
pub(crate) struct Show {
    /// Name of the queue
    #[arg(value_parser = queue_name)]
    pub(crate) queue: QueueName,
    /// ID of the job
    #[arg(value_parser = job_id)]
    pub(crate) id: JobId,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Put dead letters back into the queue, starting again with attempt 1
///
/// Safe to repeat: after an interruption, run it again to retry the rest. A dead letter is not
/// retried while a waiting or running job has the same unique key. If you have named that dead
/// letter by its ID, the command then exits with 1.
///
/// A job may have run further steps after its failure, for example to undo its earlier ones. The
/// dead letters of these jobs are listed separately, and on a terminal the command asks before it
/// retries them.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue dead retry mail 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue dead retry mail --name mail.welcome
  goqueue dead retry mail --error 'connection refused' --dry-run
  goqueue dead retry --all-queues --tag customer:7 --newer-than 1h
  goqueue dead retry mail --all")]
pub(crate) struct Retry {
    #[command(flatten)]
    pub(crate) queues: Queues,
    #[command(flatten)]
    pub(crate) which: Which,
    /// With one ID: forget this step and the later ones, so that they run again; `--dry-run` only
    /// lists them
    #[arg(long, value_name = "STEP", requires = "ids")]
    pub(crate) from_step: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Delete dead letters permanently
///
/// Safe to repeat.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue dead delete mail 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue dead delete mail --reason undecodable --dry-run
  goqueue dead delete mail --name mail.welcome --yes")]
pub(crate) struct Delete {
    #[command(flatten)]
    pub(crate) queues: Queues,
    #[command(flatten)]
    pub(crate) which: Which,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Delete all dead letters of a queue permanently
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  goqueue dead purge mail
  goqueue dead purge mail --yes")]
pub(crate) struct Purge {
    /// Name of the queue
    #[arg(value_parser = queue_name)]
    pub(crate) queue: QueueName,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// Conditions that a dead letter must meet; all given ones apply.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Filter {
    #[command(flatten)]
    conditions: Conditions,
    /// Only this reason: exhausted, permanent, worker_lost, unknown_job or undecodable
    #[arg(long, value_parser = reason)]
    pub(crate) reason: Option<DeadReason>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct Which {
    /// IDs of the dead letters
    #[arg(value_name = "ID", value_parser = job_id, conflicts_with_all = CONDITIONS, conflicts_with_all = ["all", "reason"])]
    pub(crate) ids: Vec<JobId>,
    /// All dead letters of the queue that match the filters
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Show what is selected, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Dead {
    /// Checks that the command line selects dead letters: there is no default selection.
    pub(crate) fn check(&self) -> Result {
        let which = match self {
            Self::Retry(args) => &args.which,
            Self::Delete(args) => &args.which,
            Self::List(_) | Self::Show(_) | Self::Purge(_) => return Ok(()),
        };
        if which.all || !which.ids.is_empty() || !which.filter.selector().is_empty() {
            return Ok(());
        }

        Err(Failure::usage(
            "no dead letters selected: pass their IDs, `--all`, or a condition such as `--name`, `--tag` or `--error`",
        ))
    }
}

impl Filter {
    pub(crate) fn selector(&self) -> Selector {
        let mut selector = self.conditions.selector();
        selector.reason = self.reason;
        selector
    }
}
