//! Decides when the worker claims, how much it asks for, and how long it waits. [`Planner`] makes
//! no calls and reads no clock.
//!
//! In a backlog, the worker reserves jobs *ahead* of its free slots, so that no slot waits for the
//! backend: as many as end within a few claims. That estimate rests only on jobs that have ended
//! since the backlog began, so a worker with long jobs or without a backlog reserves nothing ahead.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::Instant;

use super::{
    Mode,
    pace::{Pace, Sample},
};
use crate::{queue::Queue, worker::Settings};

/// The jobs ahead last for this many claims. The next claim begins when half of them have started.
const CLAIMS: u32 = 4;
/// However slow the claims are, the jobs ahead last no longer than this.
const LONGEST: Duration = Duration::from_millis(250);
/// With `worker.prefetch`, they last at least this long.
const PREFETCHED: Duration = Duration::from_millis(100);
/// The most jobs ahead without `worker.prefetch`, and their largest size in bytes.
pub(crate) const MOST_JOBS: usize = 1_500;
pub(crate) const MOST_BYTES: usize = 2 << 20;
/// Nothing is reserved ahead if jobs take this long on average.
const LONG: Duration = Duration::from_secs(1);
/// The shortest and the longest time after which a job without a slot is released.
const PATIENCE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// The maximum wait of one claim, in total and as a fraction of the lease. It determines how
/// often an idle worker polls and how much of a lease is left when a job arrives, since leases
/// count from the start of the call.
const WAIT: Duration = Duration::from_secs(20);
const WAIT_OF_LEASE: u32 = 4;
/// The wait of a claim that also asks for jobs ahead. Without any wait, it would also ask the
/// queues that are known to be empty.
const WAIT_AHEAD: Duration = Duration::from_millis(1);

/// Makes all decisions about reserving ahead. In each round, the fetcher asks for the
/// [next step](Self::next_step) and a [plan](Self::plan), and
/// [reports the claim](Self::note_claim).
#[derive(Debug)]
pub(super) struct Planner {
    policy: Policy,
    mode: Mode,
    lease: Duration,
    last: Last,
    pace: Pace,
}

/// How many jobs ahead the settings allow.
#[derive(Clone, Copy, Debug)]
pub(super) enum Policy {
    Never,
    /// `worker.reserve_ahead`: as many as keep the slots busy.
    Automatic,
    /// `worker.prefetch`: up to this many.
    Prefetch(usize),
}

/// How the last claim has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Last {
    /// It got less than it had asked for.
    Partial,
    /// It got all that it had asked for, so there is a backlog.
    Full,
    /// It got a job that may have killed its workers, and that now runs alone.
    Suspect,
    Failed,
}

/// The worker before it takes slots for a claim.
#[derive(Clone, Copy, Debug)]
pub(super) struct Occupancy {
    pub(super) slots: usize,
    pub(super) free_slots: usize,
    /// The jobs that are reserved ahead already.
    pub(super) waiting_jobs: usize,
    /// Whether one of the worker's queues has a limit.
    pub(super) is_rationed: bool,
}

/// What the fetcher does before it claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Waits for a free slot, and takes all free ones.
    WaitForSlot,
    /// Takes the slots that are free now, which may be none.
    TakeFreeSlots,
    /// Claims only jobs ahead. The next free slots are for the waiting jobs.
    TakeNoSlots,
    /// Starts waiting jobs until at most `left` remain, and asks the planner again.
    StartWaiting { left: usize },
}

/// What to reserve beyond the free slots.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ahead {
    pub(super) jobs: usize,
    /// How long such a job may wait for a slot before it is left to other workers.
    pub(super) patience: Duration,
    /// The next claim allows this many bytes for each free slot: the size of the last claim's
    /// largest job. `None` turns the bound off.
    largest_job: Option<usize>,
    /// Until when free slots show that the jobs of the last claim were short. That is known several
    /// claims before their rate.
    short_until: Option<Instant>,
}

/// The worker once it has taken the slots for a claim.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    pub(super) free_slots: usize,
    pub(super) ahead: Ahead,
    /// The jobs that are reserved ahead already, and the size of their bodies.
    pub(super) waiting_jobs: usize,
    pub(super) waiting_bytes: usize,
    /// Whether this is a drain in which no job runs.
    pub(super) is_idle_drain: bool,
    pub(super) time: Instant,
}

/// What one claim asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) jobs: usize,
    /// The claim takes no further job once its bodies have this size.
    pub(super) bytes: Option<usize>,
    /// How long to wait for the first job.
    pub(super) wait: Duration,
    /// Whether the next claim follows within a few round trips.
    pub(super) is_rapid: bool,
    /// Whether an empty result ends a drain.
    pub(super) may_end_drain: bool,
}

impl Policy {
    pub(super) fn of(settings: &Settings) -> Self {
        match settings.prefetch {
            0 if settings.reserve_ahead => Self::Automatic,
            most if most > 0 && may_prefetch(settings) => Self::Prefetch(most.into()),
            _ => Self::Never,
        }
    }
}

impl Planner {
    pub(super) fn new(policy: Policy, mode: Mode, lease: Duration) -> Self {
        Self {
            policy,
            mode,
            lease,
            last: Last::Partial,
            pace: Pace::default(),
        }
    }

    pub(super) fn last(&self) -> Last {
        self.last
    }

    /// Returns what to do before the next claim, and what that claim reserves ahead.
    pub(super) fn next_step(&self, worker: Occupancy, now: Instant) -> (Step, Ahead) {
        let ahead = self.ahead(worker, now).unwrap_or_default();
        debug_assert!(worker.slots > 1 || ahead.jobs == 0, "worker rule 3");

        // How many jobs may still wait when the claim begins. If there are more free slots than
        // waiting jobs, all those jobs start first, so that the claim can take the remaining slots.
        let left = if worker.free_slots > worker.waiting_jobs {
            0
        } else {
            ahead.jobs / 2
        };

        let step = match worker.waiting_jobs {
            0 if ahead.jobs == 0 => Step::WaitForSlot,
            0 => Step::TakeFreeSlots,
            waiting if waiting <= left => Step::TakeNoSlots,
            _ => Step::StartWaiting { left },
        };
        (step, ahead)
    }

    fn ahead(&self, worker: Occupancy, now: Instant) -> Option<Ahead> {
        let prefetch = match self.policy {
            Policy::Never => return None,
            Policy::Automatic => None,
            Policy::Prefetch(most) => Some(most),
        };

        // One slot runs its jobs in order. Later jobs would overtake those that it had reserved and
        // could not start.
        if worker.slots == 1 || worker.is_rationed {
            return None;
        }

        let time = (self.pace.claim_time() * CLAIMS).min(LONGEST);
        let Some(rate) = self.pace.rate(worker.slots + worker.waiting_jobs, now) else {
            return Some(Ahead {
                short_until: Some(self.pace.filled_at? + time),
                ..Ahead::default()
            });
        };

        let has_long_jobs = rate * LONG.as_secs_f64() <= worker.slots as f64;
        if has_long_jobs {
            return None;
        }

        let jobs_within = |time: Duration| (rate * time.as_secs_f64()) as usize;
        if let Some(most) = prefetch {
            return Some(Ahead {
                jobs: jobs_within(time.max(PREFETCHED)).min(most),
                patience: PATIENCE.1,
                largest_job: None,
                short_until: None,
            });
        }

        let jobs = jobs_within(time)
            .min(MOST_JOBS)
            .min(MOST_BYTES / self.pace.mean_job.max(1));

        // Jobs that have started together also end together, so the next slot may be a whole job
        // away.
        let job_time = Duration::from_secs_f64(worker.slots as f64 / rate);
        Some(Ahead {
            jobs,
            patience: (time * 2 + job_time).clamp(PATIENCE.0, PATIENCE.1),
            largest_job: (jobs > 0).then_some(self.pace.largest_job),
            short_until: None,
        })
    }

    pub(super) fn plan(&self, now: Situation) -> Plan {
        let jobs = match self.last {
            // Suspects come in a row, and all but the first of a claim are released.
            Last::Suspect => 1,
            _ => now.free_slots + now.ahead.jobs - now.waiting_jobs,
        };

        // The next jobs may be far larger than the last ones, so a number of jobs does not bound
        // the memory.
        let bytes = now.ahead.largest_job.map(|largest| {
            let for_slots = now.free_slots.saturating_mul(largest);
            let ahead = MOST_BYTES.saturating_sub(now.waiting_bytes);
            for_slots.saturating_add(ahead).max(1)
        });

        let has_short_jobs = now.ahead.short_until.is_some_and(|end| now.time < end);
        Plan {
            jobs,
            bytes,
            wait: self.wait(now.ahead),
            is_rapid: now.ahead.jobs > 0 || has_short_jobs,
            may_end_drain: now.is_idle_drain,
        }
    }

    /// Plans a claim for this many of the slots that are kept for idle queues.
    pub(super) fn plan_for_kept(&self, jobs: usize) -> Plan {
        Plan {
            jobs,
            bytes: None,
            wait: self.wait(Ahead::default()),
            is_rapid: false,
            may_end_drain: false,
        }
    }

    fn wait(&self, ahead: Ahead) -> Duration {
        match (self.mode, self.last) {
            // After a failure, find out quickly whether the backend is available again.
            (Mode::Drain, _) | (_, Last::Failed) => Duration::ZERO,
            _ if ahead.jobs > 0 => WAIT_AHEAD,
            _ => longest_wait(self.lease),
        }
    }

    /// Records a successful claim for kept slots. It says nothing about the backlog of the queues
    /// that have the other slots.
    pub(super) fn note_claim_for_kept(&mut self) {
        if self.last == Last::Failed {
            self.last = Last::Partial;
        }
    }

    /// Records a successful claim, and decides whether it has found a backlog.
    pub(super) fn note_claim(&mut self, plan: Plan, claim: Sample) {
        let is_full = claim.jobs >= plan.jobs || plan.bytes.is_some_and(|most| claim.bytes >= most);
        self.last = if is_full { Last::Full } else { Last::Partial };

        // Ordering keys and limits can keep a claim from getting all that it asks for, even in a
        // backlog. So it also counts as a backlog if a job waits for each slot. Fewer jobs may have
        // just arrived, and another worker could start the next ones sooner.
        if is_full || (claim.jobs > 0 && claim.waiting_jobs >= claim.slots) {
            self.pace.note(claim);
        } else {
            self.forget_backlog();
        }
    }

    pub(super) fn note_suspect(&mut self) {
        self.last = Last::Suspect;
    }

    pub(super) fn note_failure(&mut self) {
        self.last = Last::Failed;
        self.forget_backlog();
    }

    /// Stops reserving ahead until a backlog has been measured again.
    pub(super) fn forget_backlog(&mut self) {
        self.pace = Pace::default();
    }
}

pub(in crate::worker) fn longest_wait(lease: Duration) -> Duration {
    WAIT.min(lease / WAIT_OF_LEASE)
}

/// Returns whether a job that has not started loses nothing if it is released, or if its worker is
/// killed.
pub(crate) fn is_harmless(queue: &Queue, settings: &Settings) -> bool {
    let can = queue.capabilities();
    can.release_without_attempt
        && can.lost_deliveries
        // Otherwise one crash would make suspects or dead letters of all those jobs.
        && settings.max_lost_workers > 2
        && queue.optional_store().is_some()
}

/// Returns whether `worker.prefetch` applies. It does not if one crash would make dead letters of
/// all the jobs that wait for a slot.
pub(crate) fn may_prefetch(settings: &Settings) -> bool {
    settings.max_lost_workers > 1
}
