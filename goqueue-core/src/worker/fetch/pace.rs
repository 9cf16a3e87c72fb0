//! Measures how fast a worker ends jobs in its current backlog, and how long its claims take. The
//! planner decides what follows from that.

use std::time::Duration;

use tokio::time::Instant;

/// A new period of measurement begins when this many jobs for each slot have started in the current
/// one.
const JOBS_PER_SLOT: usize = 4;

/// Counts the jobs that were waiting for a slot at `began`, and those that were claimed since then.
#[derive(Clone, Copy, Debug)]
struct Period {
    began: Instant,
    jobs: usize,
}

/// The speed of a worker in its current backlog.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Began before `current`, and keeps counting. The estimate comes from it.
    previous: Option<Period>,
    current: Option<Period>,
    /// How long the last two claims took.
    claims: [Duration; 2],
    /// When the last claim has ended, if it had a job for each slot.
    pub(super) filled_at: Option<Instant>,
    /// The mean and the largest size of a job in the last claim, in bytes.
    pub(super) mean_job: usize,
    pub(super) largest_job: usize,
}

/// The numbers of a successful claim.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) asked: Instant,
    pub(super) answered: Instant,
    pub(super) jobs: usize,
    /// The size of all bodies, and that of the largest, in bytes.
    pub(super) bytes: usize,
    pub(super) largest_job: usize,
    /// The slots of the worker, free or not.
    pub(super) slots: usize,
    /// How many jobs have no slot after the claim, including those of earlier claims.
    pub(super) waiting_jobs: usize,
}

impl Pace {
    /// Records a claim that has found a backlog.
    pub(super) fn note(&mut self, claim: Sample) {
        self.claims = [self.claims[1], claim.answered - claim.asked];
        self.mean_job = claim.bytes / claim.jobs.max(1);
        self.largest_job = claim.largest_job;
        self.filled_at = (claim.jobs >= claim.slots).then_some(claim.answered);

        if let Some(previous) = &mut self.previous {
            previous.jobs += claim.jobs;
        }
        let began = claim.answered;
        let current = self.current.get_or_insert(Period { began, jobs: 0 });
        current.jobs += claim.jobs;

        if current.jobs >= claim.slots * JOBS_PER_SLOT + claim.waiting_jobs {
            let jobs = claim.waiting_jobs;
            self.previous = self.current.replace(Period { began, jobs });
        }
    }

    /// Returns how many jobs end per second, given that `unfinished` ones still run or wait. `None`
    /// during the first period.
    pub(super) fn rate(&self, unfinished: usize, now: Instant) -> Option<f64> {
        let previous = self.previous?;
        let ended = previous.jobs.saturating_sub(unfinished);
        Some(ended as f64 / (now - previous.began).as_secs_f64().max(1e-6))
    }

    /// Returns how long the slower of the last two claims took.
    pub(super) fn claim_time(&self) -> Duration {
        self.claims[0].max(self.claims[1])
    }
}
