//! The arguments that select jobs.

use std::time::Duration;

use clap::Args;
use goqueue::{
    QueueName,
    select::{PayloadValue, State},
};
use goqueue_report::select::Selector;

use super::values::{duration, expected, queue_name, some_text};

/// The names of the conditions, for arguments that exclude them.
pub(super) const CONDITIONS: [&str; 9] = [
    "all_queues",
    "name",
    "tag",
    "group",
    "error",
    "payload",
    "older_than",
    "newer_than",
    "running_for",
];

/// One queue, or all. That takes a flag, so that an unset variable in a script does not mean all.
#[derive(Clone, Debug, Args)]
pub(crate) struct Queues {
    /// Name of the queue
    #[arg(value_parser = queue_name, required_unless_present = "all_queues")]
    pub(crate) queue: Option<QueueName>,
    /// All queues instead of one
    #[arg(long, conflicts_with = "queue")]
    all_queues: bool,
}

impl Queues {
    pub(crate) fn one(queue: QueueName) -> Self {
        Self {
            queue: Some(queue),
            all_queues: false,
        }
    }

    /// Returns "queue `mail`" or "all queues".
    pub(crate) fn label(&self) -> String {
        let one = self.queue.as_ref().map(|queue| format!("queue `{queue}`"));
        one.unwrap_or_else(|| "all queues".into())
    }
}

/// Conditions that a job must meet; all given ones apply.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Conditions {
    /// Only jobs with exactly this name
    #[arg(long, value_parser = some_text)]
    pub(crate) name: Option<String>,
    /// Only jobs with exactly this tag
    #[arg(long, value_parser = some_text)]
    tag: Option<String>,
    /// Only jobs of exactly this group
    #[arg(long, value_name = "KEY", value_parser = some_text)]
    group: Option<String>,
    /// Only jobs whose last error contains this text, ignoring case; numbers, tags and job keys
    /// must match whole: `7` does not match `71`
    #[arg(long, value_name = "TEXT", value_parser = some_text)]
    error: Option<String>,
    /// Only jobs with this value in their payload, such as user.id=42; a number in the path is a
    /// position in an array
    #[arg(long, value_name = "FIELD=VALUE", value_parser = payload_value)]
    payload: Option<PayloadValue>,
    /// Only jobs enqueued at least this long ago; for dead letters, the time of death counts
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    older_than: Option<Duration>,
    /// Only jobs enqueued at most this long ago; for dead letters, the time of death counts
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    newer_than: Option<Duration>,
    /// Only jobs that have been running for at least this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    running_for: Option<Duration>,
}

impl Conditions {
    pub(crate) fn selector(&self) -> Selector {
        let own = self.clone();
        let mut all = Selector::default();
        (all.name, all.tag, all.group) = (own.name, own.tag, own.group);
        (all.error, all.payload) = (own.error, own.payload);
        (all.older_than, all.newer_than) = (own.older_than, own.newer_than);
        all.running_for = own.running_for;
        all
    }
}

fn payload_value(text: &str) -> Result<PayloadValue, String> {
    text.parse().map_err(expected)
}

/// One state of live jobs, or all.
#[derive(Clone, Debug)]
pub(crate) struct States(pub(crate) Vec<State>);

impl States {
    pub(crate) fn as_str(&self) -> &'static str {
        match self.0[..] {
            [state] => state.as_str(),
            _ => "live",
        }
    }
}

pub(super) fn states(text: &str) -> Result<States, String> {
    State::parse_live(text).map(States).map_err(expected)
}
