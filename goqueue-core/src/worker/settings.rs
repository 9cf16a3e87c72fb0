//! The settings of a worker, as its builder has validated them.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    dead_letter::DeadLetterMode,
    job::QueueName,
    retry::{DEFAULT_MAX_ATTEMPTS, RetryPolicy},
};

/// The validated settings of a worker.
/// `WorkerBuilder` documents the fields that have a setter.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The number of slots at the start.
    pub(crate) concurrency: usize,
    /// The number of slots of the queues that have their own.
    pub(crate) queue_concurrency: BTreeMap<QueueName, usize>,
    pub(crate) prefetch: u16,
    pub(crate) reserve_ahead: bool,
    /// The queues with their weights, in order of preference.
    pub(crate) queues: Vec<(QueueName, u32)>,
    pub(crate) strict: bool,
    pub(crate) strict_priorities: bool,
    pub(crate) lease: Duration,
    pub(crate) shutdown_grace: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) max_lost_workers: u32,
    pub(crate) unknown_job_timeout: Duration,
    pub(crate) retry: RetryPolicy,
    pub(crate) dead_letter: DeadLetterMode,
    /// Whether a feature needs the timing of each run.
    /// The history sets it, and `settle/result.rs` reads it.
    pub(crate) times_runs: bool,
    pub(crate) test_mode: TestMode,
    /// Whether the queue is that of a `TestQueue`, whose test expects exact delays.
    pub(crate) has_test_clock: bool,
}

/// Which waits a drain leaves to a test that moves the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TestMode {
    /// None: a drain waits for limits and for the rates of groups.
    Off,
    /// A drain waits for limits, but leaves the jobs that it has put off for the rate of their
    /// group.
    LeavesGroups,
    /// The test moves the clock between many drains. They wait for neither, and judge the waiting
    /// time of a job by its age.
    SkipsTime,
}

impl Settings {
    pub(crate) fn skips_time(&self) -> bool {
        self.test_mode == TestMode::SkipsTime
    }

    /// Returns whether the mode is `LeavesGroups`. False for `SkipsTime`.
    pub(crate) fn leaves_groups(&self) -> bool {
        self.test_mode == TestMode::LeavesGroups
    }

    /// Returns the retry policy and the maximum attempts of a job, given its own options.
    pub(crate) fn retry_of(
        &self,
        policy: Option<RetryPolicy>,
        max_attempts: Option<u32>,
    ) -> (RetryPolicy, u32) {
        let policy_of_job = self.as_applied(policy.unwrap_or(self.retry));
        let max_attempts = max_attempts
            .or(self.retry.attempts())
            .unwrap_or(DEFAULT_MAX_ATTEMPTS);
        (policy_of_job, max_attempts.max(1))
    }

    /// Returns a retry policy as this worker applies it.
    pub(crate) fn as_applied(&self, policy: RetryPolicy) -> RetryPolicy {
        if self.has_test_clock {
            policy.without_default_jitter()
        } else {
            policy
        }
    }

    pub(crate) fn queue_names(&self) -> Vec<QueueName> {
        self.queues.iter().map(|(name, _)| name.clone()).collect()
    }
}
