//! Estimates how many jobs a worker should reserve beyond its free slots, so that no slot waits for the backend.
//!
//! The estimate is the number of jobs that end within a few claims. It rests only on jobs that have ended since the current
//! backlog began, so a worker with long jobs or without a backlog reserves nothing ahead.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    driver::Reserved,
    queue::Queue,
    worker::{Settings, Shared},
};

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
/// A new period of measurement begins when this many jobs for each slot have started in the current one.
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
    /// The mean and the largest size of a job in the last claim, in bytes.
    mean_job: usize,
    largest_job: usize,
}

/// What to reserve beyond the free slots.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ahead {
    pub(super) jobs: usize,
    /// How long such a job may wait for a slot before it is left to other workers.
    pub(super) patience: Duration,
    /// The next claim allows this many bytes for each free slot: the size of the last claim's largest job. `None` turns the bound off.
    pub(super) largest_job: Option<usize>,
}

impl Pace {
    /// Records a claim that has found a backlog. After it, `waiting` jobs have no slot.
    pub(super) fn note(&mut self, jobs: &[Reserved], asked: Instant, slots: usize, waiting: usize) {
        let began = Instant::now();
        self.claims = [self.claims[1], began - asked];
        let sizes = || jobs.iter().map(|job| job.body.len());
        self.mean_job = sizes().sum::<usize>() / jobs.len().max(1);
        self.largest_job = sizes().max().unwrap_or(0);
        if let Some(previous) = &mut self.previous {
            previous.jobs += jobs.len();
        }
        let current = self.current.get_or_insert(Period { began, jobs: 0 });
        current.jobs += jobs.len();
        if current.jobs >= slots * JOBS_PER_SLOT + waiting {
            let jobs = waiting;
            self.previous = self.current.replace(Period { began, jobs });
        }
    }

    /// Forgets the backlog.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Returns the estimate for this moment. `waiting` jobs are reserved ahead already.
    pub(super) fn ahead(&self, shared: &Shared, slots: usize, waiting: usize) -> Ahead {
        let Some(previous) = self.previous else {
            return Ahead::default();
        };
        // One slot runs its jobs in order. Later jobs would overtake those that it had reserved and could not start.
        if slots == 1 {
            return Ahead::default();
        }
        let ended = previous.jobs.saturating_sub(slots + waiting);
        let rate = ended as f64 / previous.began.elapsed().as_secs_f64().max(1e-6);
        if rate * LONG.as_secs_f64() <= slots as f64 || super::rationing(shared).is_some() {
            return Ahead::default();
        }
        let jobs_within = |time: Duration| (rate * time.as_secs_f64()) as usize;
        let time = (self.claims[0].max(self.claims[1]) * CLAIMS).min(LONGEST);
        match usize::from(shared.settings.prefetch) {
            0 if shared.settings.reserve_ahead => {
                // Jobs that have started together also end together, so the next slot may be a whole job away.
                let job_time = Duration::from_secs_f64(slots as f64 / rate);
                let jobs = jobs_within(time)
                    .min(MOST_JOBS)
                    .min(MOST_BYTES / self.mean_job.max(1));
                Ahead {
                    jobs,
                    patience: (time * 2 + job_time).clamp(PATIENCE.0, PATIENCE.1),
                    largest_job: (jobs > 0).then_some(self.largest_job),
                }
            }
            0 => Ahead::default(),
            _ if !may_prefetch(&shared.settings) => Ahead::default(),
            most => Ahead {
                jobs: jobs_within(time.max(PREFETCHED)).min(most),
                patience: PATIENCE.1,
                largest_job: None,
            },
        }
    }
}

/// Returns whether a job that has not started loses nothing if it is released, or if its worker is killed.
pub(crate) fn is_harmless(queue: &Queue, settings: &Settings) -> bool {
    let can = queue.capabilities();
    can.release_without_attempt
        && can.lost_deliveries
        // Otherwise one crash would make suspects or dead letters of all those jobs.
        && settings.max_lost_workers > 2
        && queue.optional_store().is_some()
}

/// Returns whether `worker.prefetch` applies. It does not if one crash would make dead letters of all the jobs that wait for a slot.
pub(crate) fn may_prefetch(settings: &Settings) -> bool {
    settings.max_lost_workers > 1
}
