//! Decides how much the next claim asks for, and how long it waits. Makes no calls.

use std::time::Duration;

use super::{
    Mode,
    pace::{Ahead, MOST_BYTES},
};
use crate::driver::Reserved;

/// The maximum wait of one claim, in total and as a fraction of the lease. It determines how
/// often an idle worker polls and how much of a lease is left when a job arrives, since leases
/// count from the start of the call.
const WAIT: Duration = Duration::from_secs(20);
const WAIT_OF_LEASE: u32 = 4;
/// The wait of a claim that also asks for jobs ahead. Without any wait, it would also ask the queues that are known to be empty.
const WAIT_AHEAD: Duration = Duration::from_millis(1);

/// How the last claim has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Last {
    /// It got less than it had asked for.
    Partial,
    /// It got all that it had asked for, so there is a backlog.
    Full,
    /// It had a suspect that has got the turn.
    Suspect,
    Failed,
}

/// All that a plan depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    pub(super) mode: Mode,
    pub(super) last: Last,
    pub(super) lease: Duration,
    pub(super) free_slots: usize,
    pub(super) ahead: Ahead,
    /// The jobs that are reserved ahead already, and the size of their bodies.
    pub(super) waiting_jobs: usize,
    pub(super) waiting_bytes: usize,
    /// Whether this is a drain in which no job runs.
    pub(super) is_idle_drain: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) jobs: usize,
    /// The claim takes no further job once its bodies have this size.
    pub(super) bytes: Option<usize>,
    /// How long to wait for the first job.
    pub(super) wait: Duration,
    /// Whether an empty result ends a drain.
    pub(super) may_end_drain: bool,
}

impl Plan {
    pub(super) fn of(now: Situation) -> Self {
        let jobs = match now.last {
            // Suspects come in a row, and all but the first of a claim are released.
            Last::Suspect => 1,
            _ => now.free_slots + now.ahead.jobs - now.waiting_jobs,
        };
        // The next jobs may be far larger than the last ones, so a number of jobs does not bound the memory.
        let bytes = now.ahead.largest_job.map(|largest| {
            let for_slots = now.free_slots.saturating_mul(largest);
            let ahead = MOST_BYTES.saturating_sub(now.waiting_bytes);
            for_slots.saturating_add(ahead).max(1)
        });
        let wait = match (now.mode, now.last) {
            // After a failure, find out quickly whether the backend is available again.
            (Mode::Drain, _) | (_, Last::Failed) => Duration::ZERO,
            _ if now.ahead.jobs > 0 => WAIT_AHEAD,
            _ => longest_wait(now.lease),
        };
        Self {
            jobs,
            bytes,
            wait,
            may_end_drain: now.is_idle_drain,
        }
    }

    /// Returns whether these jobs are all that the plan has asked for.
    pub(super) fn outcome(self, jobs: &[Reserved]) -> Last {
        let has_bytes = |most| jobs.iter().map(|job| job.body.len()).sum::<usize>() >= most;
        if jobs.len() >= self.jobs || self.bytes.is_some_and(has_bytes) {
            Last::Full
        } else {
            Last::Partial
        }
    }
}

pub(in crate::worker) fn longest_wait(lease: Duration) -> Duration {
    WAIT.min(lease / WAIT_OF_LEASE)
}
