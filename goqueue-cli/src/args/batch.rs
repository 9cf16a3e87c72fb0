//! Batches and workflows.

use std::time::Duration;

use clap::Subcommand;
use goqueue::{BatchId, BatchState};
use goqueue_report::repair::Conditions;

use super::{
    Confirm, Output,
    values::{batch_id, batch_state, duration, some_text},
};

/// Declares the subcommands for one kind: those that differ only in their help, and its own.
macro_rules! subcommands {
    ($name:ident, $examples:ident, $one:literal, $many:literal, { $($own:tt)* }) => {
        pub(super) const $examples: &str = concat!(
            "Examples:\n  goqueue ", $one, " list\n  goqueue ", $one, " show 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e"
        );

        #[derive(Debug, Subcommand)]
        pub(crate) enum $name {
            #[command(about = concat!("List ", $many, " with their counts, the newest first"))]
            #[command(after_help = concat!("Examples:\n  goqueue ", $one, " list --limit 100\n  goqueue ", $one, " list --state running --older-than 1h --tag customer:7"))]
            List(List),
            $($own)*
        }
    };
}

subcommands!(Batch, BATCHES, "batch", "batches", {
    /// Show one batch, and why its jobs are not done
    #[command(after_help = "Examples:
  goqueue batch show 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue batch show --key import-7")]
    Show(Show),
    /// Cancel all jobs of a batch that have not ended
    #[command(after_help = "Examples:
  goqueue batch cancel 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e")]
    Cancel(Cancel),
});
subcommands!(Workflow, WORKFLOWS, "workflow", "workflows", {
    /// Show one workflow, and why its jobs are not done
    #[command(after_help = "Examples:
  goqueue workflow show 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue workflow show --key invoice-7")]
    Show(Show),
    /// Cancel all jobs that have not ended, of one workflow or of those that meet conditions
    #[command(after_help = "Examples:
  goqueue workflow cancel 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue workflow cancel --name import --older-than 1d")]
    Cancel(Many),
    /// Print the output of one of a workflow's jobs as JSON, if the workflow has succeeded
    ///
    /// Fails with the error of the failed job if the workflow has not succeeded.
    #[command(after_help = "Examples:
  goqueue workflow result 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e summarize --wait 1m")]
    Result(ResultOf),
    /// Rerun an ended workflow from one of its jobs, or all that meet conditions
    ///
    /// The job given with `--from` starts afresh, and so does each job that waits for it. Any other
    /// job that has not succeeded continues. The workflow and its jobs keep their ids.
    ///
    /// With conditions, it first says which jobs will run again, and asks. If it is interrupted, run
    /// the same command again within a day: that reruns no workflow twice.
    #[command(after_help = "Examples:
  goqueue workflow rerun 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e --from ocr
  goqueue workflow rerun --name invoice --newer-than 2d --from total")]
    Rerun(Rerun),
    /// Retry the dead jobs of one workflow, or of those that meet conditions
    #[command(after_help = "Examples:
  goqueue workflow continue 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e
  goqueue workflow continue --state failed --tag customer:7")]
    Continue(Many),
});

#[derive(Debug, clap::Args)]
pub(crate) struct ResultOf {
    /// ID, as `list` shows it
    #[arg(value_parser = batch_id)]
    pub(crate) id: BatchId,
    /// Name of the job in the workflow, as `show` lists it
    pub(crate) job: String,
    /// Wait up to this long for the workflow to end
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Rerun {
    #[command(flatten)]
    pub(crate) which: Many,
    /// Name of the first job to run again, as `show` lists it
    #[arg(long, value_name = "JOB")]
    pub(crate) from: String,
}

/// One workflow, or those that meet conditions.
#[derive(Debug, clap::Args)]
pub(crate) struct Many {
    /// ID, as `list` shows it
    #[arg(value_parser = batch_id, required_unless_present = "Filter", conflicts_with_all = ["Filter", "dry_run", "repair_key"])]
    pub(crate) id: Option<BatchId>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Show what is selected, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Name this change, so that repeating it within a day changes no workflow twice, even if it was
    /// complete
    #[arg(long, value_name = "TEXT", value_parser = some_text)]
    pub(crate) repair_key: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Filter {
    /// Only those in this state: running, succeeded, failed, cancelled or expired
    #[arg(long, value_parser = batch_state)]
    pub(crate) state: Option<BatchState>,
    /// Only those with exactly this tag
    #[arg(long, value_parser = some_text)]
    pub(crate) tag: Option<String>,
    /// Only those with exactly this name
    #[arg(long, value_parser = some_text)]
    pub(crate) name: Option<String>,
    /// Only those with this text in their name, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = some_text)]
    pub(crate) name_contains: Option<String>,
    /// Only those that were created at least this long ago
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) older_than: Option<Duration>,
    /// Only those that were created at most this long ago
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) newer_than: Option<Duration>,
}

impl Filter {
    pub(crate) fn conditions(&self) -> Conditions {
        Conditions {
            state: self.state,
            tag: self.tag.clone(),
            name: self.name.clone(),
            name_contains: self.name_contains.clone(),
            older_than: self.older_than,
            newer_than: self.newer_than,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Maximum number to list
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Show {
    /// ID, as `list` shows it
    #[arg(value_parser = batch_id, required_unless_present = "key")]
    pub(crate) id: Option<BatchId>,
    /// The key that it was given, instead of its ID
    #[arg(long, value_parser = some_text, conflicts_with = "id")]
    pub(crate) key: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, clap::Args)]
pub(crate) struct One {
    /// ID, as `list` shows it
    #[arg(value_parser = batch_id)]
    pub(crate) id: BatchId,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Cancel {
    #[command(flatten)]
    pub(crate) one: One,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}
