//! Batches and workflows.

use std::time::Duration;

use clap::Subcommand;
use goqueue::{BatchId, BatchState};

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
            #[command(about = concat!("Show one ", $one, ", and why its jobs are not done"))]
            #[command(after_help = concat!("Examples:\n  goqueue ", $one, " show 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e"))]
            Show(One),
            #[command(about = concat!("Cancel all jobs of a ", $one, " that have not ended"))]
            #[command(after_help = concat!("Examples:\n  goqueue ", $one, " cancel 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e"))]
            Cancel(Cancel),
            $($own)*
        }
    };
}

subcommands!(Batch, BATCHES, "batch", "batches", {});
subcommands!(Workflow, WORKFLOWS, "workflow", "workflows", {
    /// Print the output of one of a workflow's jobs as JSON, if the workflow has succeeded
    ///
    /// Fails with the error of the failed job if the workflow has not succeeded.
    #[command(after_help = "Examples:
  goqueue workflow result 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e summarize --wait 1m")]
    Result(ResultOf),
    /// Rerun an ended workflow from one of its jobs
    ///
    /// The job given with `--from` starts afresh, and so does each job that waits for it. Any other
    /// job that has not succeeded continues. The workflow and its jobs keep their ids.
    #[command(after_help = "Examples:
  goqueue workflow rerun 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e --from ocr")]
    Rerun(Rerun),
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
    pub(crate) one: One,
    /// Name of the first job to run again, as `show` lists it
    #[arg(long, value_name = "JOB")]
    pub(crate) from: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only those in this state: running, succeeded, failed, cancelled or expired
    #[arg(long, value_parser = batch_state)]
    pub(crate) state: Option<BatchState>,
    /// Only those with exactly this tag
    #[arg(long, value_parser = some_text)]
    pub(crate) tag: Option<String>,
    /// Only those with exactly this name
    #[arg(long, value_parser = some_text)]
    pub(crate) name: Option<String>,
    /// Only those that were created at least this long ago
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) older_than: Option<Duration>,
    /// Only those that were created at most this long ago
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) newer_than: Option<Duration>,
    /// Maximum number to list
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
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
