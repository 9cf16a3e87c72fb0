//! Batches and workflows.

use clap::Subcommand;
use goqueue::BatchId;

use super::{Confirm, Output, values::batch_id};

/// Declares the subcommands for one kind. They differ only in their help.
macro_rules! subcommands {
    ($name:ident, $examples:ident, $one:literal, $many:literal) => {
        pub(super) const $examples: &str = concat!(
            "Examples:\n  goqueue ", $one, " list\n  goqueue ", $one, " show 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e"
        );

        #[derive(Debug, Subcommand)]
        pub(crate) enum $name {
            #[command(about = concat!("List ", $many, " with their counts, the newest first"))]
            #[command(after_help = concat!("Examples:\n  goqueue ", $one, " list --limit 100"))]
            List(List),
            #[command(about = concat!("Show one ", $one))]
            #[command(after_help = concat!("Examples:\n  goqueue ", $one, " show 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e"))]
            Show(One),
            #[command(about = concat!("Cancel all jobs of a ", $one, " that have not ended"))]
            #[command(after_help = concat!("Examples:\n  goqueue ", $one, " cancel 0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e"))]
            Cancel(Cancel),
        }
    };
}

subcommands!(Batch, BATCHES, "batch", "batches");
subcommands!(Workflow, WORKFLOWS, "workflow", "workflows");

#[derive(Debug, clap::Args)]
pub(crate) struct List {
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
