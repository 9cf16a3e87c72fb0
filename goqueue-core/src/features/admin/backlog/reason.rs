//! The reasons why a job is not running, and their sentences.

use std::{
    fmt,
    time::{Duration, UNIX_EPOCH},
};

use serde::Serialize;

use crate::job::{JobId, QueueName};

/// A reason why a job is not running, from [`Queue::why_waiting`](crate::Queue::why_waiting).
///
/// It is displayed as a sentence, which contains names and keys as they are. Times are in
/// milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// It waits for other jobs of its workflow or batch, and is in no queue yet.
    Dependencies,
    /// It was delayed or snoozed.
    #[non_exhaustive]
    Scheduled {
        /// The time until it is due, in milliseconds.
        due_in_ms: u64,
    },
    /// It has failed, and is not due again yet.
    #[non_exhaustive]
    Retry {
        /// The time until it is due, in milliseconds.
        due_in_ms: u64,
    },
    /// Its handler sleeps.
    #[non_exhaustive]
    Sleep {
        /// The end of the sleep.
        until: u64,
    },
    /// Its handler waits for a signal.
    #[non_exhaustive]
    Signal {
        /// The key of the signal.
        key: String,
        /// When the wait times out.
        until: u64,
    },
    /// Its handler waits for a child job.
    #[non_exhaustive]
    Child {
        /// The id of the child.
        job: JobId,
        /// Its queue.
        queue: QueueName,
    },
    /// An earlier job has the same ordering key.
    #[non_exhaustive]
    OrderingKey {
        /// The key.
        key: String,
        /// The job that is first in line for the key. Unknown on Redis.
        job: Option<JobId>,
    },
    /// Its group is held.
    #[non_exhaustive]
    GroupHeld {
        /// The key of the group.
        group: String,
        /// When the hold ends by itself.
        until: Option<u64>,
    },
    /// Its group is at its concurrency limit.
    #[non_exhaustive]
    GroupFull {
        /// The key of the group.
        group: String,
        /// The job's `group_concurrency`.
        concurrency: u32,
    },
    /// Its group has used up its rate.
    #[non_exhaustive]
    GroupRate {
        /// The key of the group.
        group: String,
        /// The job's `group_rate`.
        rate: String,
    },
    /// Its group has used up a budget.
    #[non_exhaustive]
    GroupBudget {
        /// The key of the group.
        group: String,
        /// The name of the limit with the budget.
        limit: String,
        /// When the group has room again.
        until: u64,
    },
    /// Its queue is paused.
    #[non_exhaustive]
    Paused {
        /// When the pause ends by itself.
        until: Option<u64>,
    },
    /// A limit of its queue is held.
    #[non_exhaustive]
    LimitHeld {
        /// The name of the limit.
        limit: String,
        /// When the hold ends.
        until: u64,
    },
    /// A concurrency limit on its queue is used up.
    #[non_exhaustive]
    LimitFull {
        /// The name of the limit.
        limit: String,
        /// How many jobs the limit allows at once.
        concurrency: u32,
    },
    /// The concurrency of a limit on its queue is used up, and some of the jobs that use it are
    /// waiting for the limit's units.
    #[non_exhaustive]
    LimitUnits {
        /// The name of the limit.
        limit: String,
        /// How many calls of `cx.spend` wait.
        waiters: u32,
    },
    /// A limit of its queue has used up its rate.
    #[non_exhaustive]
    LimitRate {
        /// The name of the limit.
        limit: String,
        /// When the next job may start.
        until: u64,
    },
    /// No worker has reported that it serves the queue. A new worker first reports after five
    /// seconds.
    NoWorker,
    /// All workers of the queue were fully loaded at their last reports.
    WorkersBusy,
    /// Nothing holds it back except the jobs ahead of it in the queue.
    Turn,
    /// Its handler waits for a message.
    #[non_exhaustive]
    Message {
        /// The key of the message.
        key: String,
        /// When the wait times out.
        until: u64,
    },
    /// No worker reaches the endpoint to which it is forwarded.
    #[non_exhaustive]
    EndpointDown {
        /// The name of the endpoint.
        endpoint: String,
        /// The last error of one worker.
        error: String,
    },
    /// Its endpoint has answered 503 with `Retry-After`.
    #[non_exhaustive]
    EndpointResting {
        /// The name of the endpoint.
        endpoint: String,
        /// When requests resume.
        until: u64,
    },
    /// Its endpoint has as many jobs as it may accept.
    #[non_exhaustive]
    EndpointFull {
        /// The name of the endpoint.
        endpoint: String,
    },
    /// Several workers were lost while they ran it. A worker runs the jobs that may have caused a
    /// crash one at a time, and this job waits for its turn.
    Suspect,
    /// No worker has a handler for its name.
    NoHandler,
    /// The workers keep postponing jobs with its name, because they cannot read the payloads of
    /// these jobs.
    #[non_exhaustive]
    Unreadable {
        /// The error for one of those jobs.
        error: String,
    },
}

/// Formats a time. The format ends with the year 9999.
fn time(millis: u64) -> impl fmt::Display {
    let since = Duration::from_millis(millis.min(253_402_300_799_000));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since)
}

/// Formats a duration, rounded up to seconds, or to minutes from an hour on.
fn duration(millis: u64) -> impl fmt::Display {
    let step = if millis < 3_600_000 { 1 } else { 60 };
    humantime::format_duration(Duration::from_secs(millis.div_ceil(step * 1_000) * step))
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end =
            |until: &Option<u64>| until.map_or("it is resumed".into(), |at| time(at).to_string());

        match self {
            Self::Dependencies => write!(f, "It waits for other jobs of its workflow or batch."),
            Self::Scheduled { due_in_ms } => {
                write!(f, "It is not due for {}.", duration(*due_in_ms))
            }
            Self::Retry { due_in_ms } => {
                write!(
                    f,
                    "It has failed, and is due again in {}.",
                    duration(*due_in_ms)
                )
            }
            Self::Sleep { until } => write!(f, "Its handler sleeps until {}.", time(*until)),
            Self::Signal { key, until } => {
                write!(f, "It waits for the signal `{key}` until {}.", time(*until))
            }
            Self::Message { key, until } => {
                write!(
                    f,
                    "It waits for a message with the key `{key}` until {}.",
                    time(*until)
                )
            }
            Self::Child { job, queue } => write!(f, "It waits for its child {job} in `{queue}`."),
            Self::OrderingKey {
                key,
                job: Some(job),
            } => {
                write!(f, "The earlier job {job} has its ordering key `{key}`.")
            }
            Self::OrderingKey { key, job: None } => {
                write!(f, "An earlier job has its ordering key `{key}`.")
            }
            Self::GroupHeld { group, until } => {
                write!(f, "Its group `{group}` is held until {}.", end(until))
            }
            Self::GroupFull { group, concurrency } => write!(
                f,
                "Its group `{group}` has no free place at a concurrency of {concurrency}."
            ),
            Self::GroupRate { group, rate } => {
                write!(f, "Its group `{group}` has used up its rate of {rate}.")
            }
            Self::GroupBudget {
                group,
                limit,
                until,
            } => write!(
                f,
                "Its group `{group}` has used up its budget `{limit}` until {}.",
                time(*until)
            ),
            Self::Paused { until } => write!(f, "Its queue is paused until {}.", end(until)),
            Self::LimitHeld { limit, until } => {
                write!(f, "The limit `{limit}` is held until {}.", time(*until))
            }
            Self::LimitFull { limit, concurrency } => {
                write!(
                    f,
                    "The limit `{limit}` is full at a concurrency of {concurrency}."
                )
            }
            Self::LimitUnits { limit, waiters } => {
                write!(
                    f,
                    "The limit `{limit}` is out of units, and running jobs wait for them: {waiters}."
                )
            }
            Self::LimitRate { limit, until } => {
                write!(
                    f,
                    "The limit `{limit}` allows no start until {}.",
                    time(*until)
                )
            }
            Self::EndpointDown { endpoint, error } => {
                write!(f, "Its endpoint `{endpoint}` is down: {error}.")
            }
            Self::EndpointResting { endpoint, until } => {
                write!(f, "Its endpoint `{endpoint}` rests until {}.", time(*until))
            }
            Self::EndpointFull { endpoint } => {
                write!(
                    f,
                    "Its endpoint `{endpoint}` has as many jobs as it may accept."
                )
            }
            Self::Suspect => write!(
                f,
                "It has lost several workers. Workers try such jobs one after the other."
            ),
            Self::NoHandler => write!(f, "No worker has a handler for its name."),
            Self::Unreadable { error } => {
                write!(f, "No worker can read some jobs of its name: {error}.")
            }
            Self::NoWorker => write!(f, "No worker has reported that it serves its queue."),
            Self::WorkersBusy => write!(f, "All workers of its queue are busy."),
            Self::Turn => write!(f, "It is ready, and waits for its turn."),
        }
    }
}
