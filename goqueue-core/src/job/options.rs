//! The options of a job, and how those of its type and those of the call are combined.

use std::{ops::Not, panic::catch_unwind, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Envelope, FollowUp, Priority, QueueName, membership::Membership};
use crate::{
    error::{Error, Result},
    retry::RetryPolicy,
};

/// The options of a job.
///
/// [`Job::options`](crate::Job::options) returns the defaults of a job type, which each call to
/// [`Queue::enqueue`](crate::Queue::enqueue) may override. For options that are `None`, the
/// settings of the worker apply.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct JobOptions {
    /// The maximum number of attempts, including the first run.
    pub max_attempts: Option<u32>,
    /// The timeout of one run, after which it is dropped and counts as a failure. `Duration::MAX` means
    /// no limit, also for a run that is silent.
    pub timeout: Option<Duration>,
    /// The retry policy.
    pub retry: Option<RetryPolicy>,
    /// Jobs with this key run one at a time and in the order they were enqueued.
    pub ordering_key: Option<String>,
    /// While a job with this key is waiting or running, its queue accepts no other job with the
    /// key.
    pub unique_key: Option<String>,
    /// The minimum time after enqueuing for which the unique key stays taken, even if the job is
    /// done.
    pub unique_for: Option<Duration>,
    /// Whether the unique key is freed when the job starts, not when it ends.
    pub unique_until_started: bool,
    /// How long to keep the outcome of the job. `None` keeps none.
    pub tracked_for: Option<Duration>,
    /// The priority within the queue. `None` means normal.
    pub priority: Option<Priority>,
    /// The key of the job's group, such as its tenant.
    pub group: Option<String>,
    /// The maximum number of running jobs of the group, over all workers.
    pub group_concurrency: Option<u32>,
    /// The maximum number of starts of the group in a time, such as `10/s`.
    pub group_rate: Option<String>,
    /// The tags. Those of a call are added to those of the type.
    pub tags: Vec<String>,
    /// Replaces the default queue of the type.
    pub(crate) queue: Option<QueueName>,
    pub(crate) batch: Option<Box<Membership>>,
    pub(crate) on_dead: Option<Box<FollowUp>>,
}

impl JobOptions {
    /// Returns the maximum number of attempts, whether it is set by itself or in the retry policy.
    fn attempts(&self) -> Option<u32> {
        self.max_attempts
            .or(self.retry.and_then(|policy| policy.attempts()))
    }

    pub(crate) fn of_runs(&self) -> RunOptions {
        RunOptions {
            max_attempts: self.attempts(),
            timeout: self.timeout,
            retry: self.retry,
        }
    }

    /// Returns whether `of_payload` gives the same attempts, timeout and retry policy for this
    /// payload. Does not call it if none of them is set.
    pub(crate) fn follow_from(&self, payload: &str, of_payload: fn(&str) -> Self) -> bool {
        let own = self.of_runs();
        own == RunOptions::default()
            || catch_unwind(|| of_payload(payload)).is_ok_and(|other| other.of_runs() == own)
    }

    /// Overrides these options with those set in `over`.
    pub(crate) fn overridden_by(mut self, over: JobOptions) -> JobOptions {
        // Attempts in the call's policy override those of the type. Otherwise the type's attempts
        // stay, even if they are part of the policy that the call replaces.
        let max_attempts = match over.retry {
            Some(policy) if policy.attempts().is_some() => over.max_attempts,
            Some(_) => over.max_attempts.or(self.attempts()),
            None => over.max_attempts.or(self.max_attempts),
        };

        self.tags.extend(over.tags);
        JobOptions {
            max_attempts,
            timeout: over.timeout.or(self.timeout),
            retry: over.retry.or(self.retry),
            ordering_key: over.ordering_key.or(self.ordering_key),
            unique_key: over.unique_key.or(self.unique_key),
            unique_for: over.unique_for.or(self.unique_for),
            unique_until_started: over.unique_until_started || self.unique_until_started,
            tracked_for: over.tracked_for.or(self.tracked_for),
            priority: over.priority.or(self.priority),
            group: over.group.or(self.group),
            group_concurrency: over.group_concurrency.or(self.group_concurrency),
            group_rate: over.group_rate.or(self.group_rate),
            on_dead: over.on_dead.or(self.on_dead),
            ..self
        }
    }
}

/// Which options of a job only repeat what its type said when the job was stored. A worker that has
/// the type asks that instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FromType {
    #[serde(skip_serializing_if = "Not::not")]
    max_attempts: bool,
    #[serde(skip_serializing_if = "Not::not")]
    timeout: bool,
    #[serde(skip_serializing_if = "Not::not")]
    retry: bool,
    /// Only set in a packed job, which then has the priority of its first jobs.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) priority: bool,
}

impl FromType {
    pub(crate) fn of(of_type: &JobOptions, of_call: &JobOptions) -> Self {
        Self {
            max_attempts: of_type.attempts().is_some() && of_call.attempts().is_none(),
            timeout: of_type.timeout.is_some() && of_call.timeout.is_none(),
            retry: of_type.retry.is_some() && of_call.retry.is_none(),
            priority: false,
        }
    }

    /// Leaves out the options that a hook has changed, since they count as those of the call.
    pub(crate) fn unless_changed(self, before: RunOptions, after: RunOptions) -> Self {
        Self {
            max_attempts: self.max_attempts && before.max_attempts == after.max_attempts,
            timeout: self.timeout && before.timeout == after.timeout,
            retry: self.retry && before.retry == after.retry,
            ..self
        }
    }

    pub(crate) fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// The options of a job that a worker applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RunOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timeout: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retry: Option<RetryPolicy>,
}

impl RunOptions {
    pub(crate) fn into_options(self) -> JobOptions {
        JobOptions {
            max_attempts: self.max_attempts,
            timeout: self.timeout,
            retry: self.retry,
            ..JobOptions::default()
        }
    }
}

impl Envelope {
    /// Returns the attempts, the timeout and the retry policy that came from its type, and those
    /// that came from the call.
    pub(crate) fn options_by_origin(&self) -> (JobOptions, JobOptions) {
        let flags = self.from_type;
        let part = |is_of_type: bool| JobOptions {
            max_attempts: self
                .max_attempts
                .filter(|_| flags.max_attempts == is_of_type),
            timeout: self.timeout.filter(|_| flags.timeout == is_of_type),
            retry: self.retry.filter(|_| flags.retry == is_of_type),
            ..JobOptions::default()
        };

        (part(true), part(false))
    }

    /// Returns the options for running the job. Options from the call win. The others come from the
    /// job's type as the worker has it, or from the envelope if the worker lacks the type.
    pub(crate) fn options_of_runs(&self, of_type: Option<JobOptions>) -> RunOptions {
        let outdated = of_type.as_ref().map(|_| self.from_type).unwrap_or_default();
        let of_type = of_type.unwrap_or_default();
        let retry = self.retry.filter(|_| !outdated.retry);

        RunOptions {
            max_attempts: self
                .max_attempts
                .filter(|_| !outdated.max_attempts)
                .or(retry.and_then(|policy| policy.attempts()))
                .or(of_type.attempts()),
            timeout: self
                .timeout
                .filter(|_| !outdated.timeout)
                .or(of_type.timeout),
            retry: retry.or(of_type.retry),
        }
    }
}

/// Rejects durations that would be stored as zero, since they are stored in whole milliseconds.
pub(crate) fn check_whole_millis(setting: &'static str, given: Option<Duration>) -> Result<()> {
    match given {
        Some(given) if given < Duration::from_millis(1) => Err(Error::InvalidSetting {
            setting,
            given: format!("{given:?}"),
            allowed: "at least 1ms (omit it for none)",
        }),
        _ => Ok(()),
    }
}
