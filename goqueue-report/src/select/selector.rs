//! The conditions of a request or of a command line.

use std::time::Duration;

use goqueue_core::{
    Queue, QueueName,
    dead_letter::DeadReason,
    select::{JobSelection, PayloadValue},
};

use crate::human::plain;

/// Which jobs are meant. A job has to meet every condition that is set.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    /// Its whole name.
    pub name: Option<String>,
    /// One of its tags, in full.
    pub tag: Option<String>,
    /// The whole key of its group.
    pub group: Option<String>,
    /// A text in its last error. The match must not begin or end inside a number, a tag or a key.
    pub error: Option<String>,
    pub payload: Option<PayloadValue>,
    /// The age of a live job counts from when it was enqueued, and that of a dead letter from its
    /// death.
    pub older_than: Option<Duration>,
    pub newer_than: Option<Duration>,
    /// Only running jobs meet this.
    pub running_for: Option<Duration>,
    /// Only dead letters have one.
    pub reason: Option<DeadReason>,
}

impl Selector {
    /// Returns whether every job matches.
    pub fn is_empty(&self) -> bool {
        self.arguments().is_empty()
    }

    /// Returns the conditions as arguments of the command, each after a space.
    pub fn arguments(&self) -> String {
        let time = |time| {
            humantime::format_duration(time)
                .to_string()
                .replace(' ', "")
        };
        let all = [
            ("name", self.name.clone()),
            ("tag", self.tag.clone()),
            ("group", self.group.clone()),
            ("error", self.error.clone()),
            ("payload", self.payload.as_ref().map(ToString::to_string)),
            ("older-than", self.older_than.map(time)),
            ("newer-than", self.newer_than.map(time)),
            ("running-for", self.running_for.map(time)),
            ("reason", self.reason.map(|reason| reason.as_str().into())),
        ];

        let argument = |(name, value): (&str, Option<String>)| {
            let value = value?;
            let between = if value.starts_with('-') { '=' } else { ' ' };
            Some(format!(" --{name}{between}{}", quoted(&value)))
        };
        all.into_iter().filter_map(argument).collect()
    }

    /// Returns the jobs of one queue or of all that meet the conditions.
    pub fn select(&self, backend: &Queue, queue: Option<&QueueName>) -> JobSelection {
        fn narrow<T>(
            jobs: JobSelection,
            value: Option<T>,
            by: fn(JobSelection, T) -> JobSelection,
        ) -> JobSelection {
            value.into_iter().fold(jobs, by)
        }

        let mut jobs = narrow(
            backend.jobs(),
            queue.map(QueueName::as_str),
            JobSelection::queue,
        );
        jobs = narrow(jobs, self.name.as_ref(), JobSelection::name);
        jobs = narrow(jobs, self.tag.as_ref(), JobSelection::tag);
        jobs = narrow(jobs, self.group.as_ref(), JobSelection::group);
        jobs = narrow(jobs, self.reason, JobSelection::reason);
        jobs = narrow(jobs, self.older_than, JobSelection::older_than);
        jobs = narrow(jobs, self.newer_than, JobSelection::newer_than);
        jobs = narrow(jobs, self.running_for, JobSelection::running_for);
        jobs = narrow(jobs, self.error.as_ref(), JobSelection::error);
        narrow(jobs, self.payload.clone(), JobSelection::payload_value)
    }
}

/// Quotes an argument for a shell, if it needs quotes.
pub fn quoted(argument: &str) -> String {
    // Quoting fails only for a NUL, which `plain` escapes like all control characters.
    shlex::try_quote(&plain(argument))
        .unwrap_or_default()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_can_be_pasted_into_a_shell() {
        assert_eq!(quoted("20:customer-3"), "20:customer-3");
        assert_eq!(quoted("20:customer 3"), "'20:customer 3'");
        assert_eq!(quoted("1:$(it's)"), r#"'1:$(it'"'s)""#);
        assert_eq!(quoted(""), "''");
        assert_eq!(quoted("a\0\n"), r#""a\\u{0} ""#);
    }
}
