//! Counts whose cost does not grow with the backlog.

use std::hash::{DefaultHasher, Hasher};

use super::{JobState, QueueStats};

/// An estimate from this many independent hits has a standard error of at most a tenth.
const MIN_HITS: u64 = 100;
/// The number of row numbers in a sample.
const PROBES: u64 = 2_000;

/// The result of [`Inspect::quick_stats`](super::Inspect::quick_stats).
///
/// An estimate needs 100 hits in the sample, for a standard error of at most 10 %. With fewer, the
/// jobs are counted. This happens to a queue with a small share of the table, and on MySQL and
/// SQLite if more than 5,000 jobs are much older than the rest. An estimate of running jobs is too
/// low if 10,000 scheduled jobs become due before their leases end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuickStats {
    /// The counts. That of dead letters is never estimated.
    pub stats: QueueStats,
    /// The states whose counts are estimates.
    pub estimated: Vec<JobState>,
}

impl QuickStats {
    /// The number of due jobs, and of other jobs, from which the included drivers may estimate.
    pub const LIMIT: u64 = 10_000;

    /// Creates a result without estimates.
    #[must_use]
    pub fn exact(stats: QueueStats) -> Self {
        let estimated = Vec::new();
        Self { stats, estimated }
    }

    /// Creates a result from counts that stopped after [`LIMIT`](Self::LIMIT) due jobs, and after
    /// as many others.
    #[must_use]
    pub fn limited(stats: QueueStats) -> Self {
        let mut estimated = Vec::new();
        if stats.ready >= Self::LIMIT {
            estimated.push(JobState::Ready);
        }
        if stats.scheduled + stats.running >= Self::LIMIT {
            estimated.extend([JobState::Scheduled, JobState::Running]);
        }

        Self { stats, estimated }
    }

    /// Returns whether no count is an estimate.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.estimated.is_empty()
    }

    /// Raises the counts that stopped at the limit to what a sample predicts. Returns `None` if the
    /// sample has too few of these jobs; the driver then has to count them.
    #[must_use]
    pub fn with_sample(mut self, sample: &[StateSample]) -> Option<Self> {
        for state in &self.estimated {
            let found = sample
                .iter()
                .find(|found| found.state == *state && found.hits >= MIN_HITS);
            let count = match state {
                JobState::Ready => &mut self.stats.ready,
                JobState::Scheduled => &mut self.stats.scheduled,
                // Leases end soon, so running jobs are mostly among those that were counted.
                JobState::Running if found.is_none() => continue,
                JobState::Running => &mut self.stats.running,
            };
            *count = found?.jobs.max(*count);
        }

        Some(self)
    }
}

/// What a sample of a table says about the jobs of one queue in one state.
#[derive(Clone, Copy, Debug)]
pub struct StateSample {
    state: JobState,
    jobs: u64,
    hits: u64,
}

impl StateSample {
    /// Creates a prediction of `jobs` from `hits` rows or pages that were chosen independently.
    #[must_use]
    pub fn new(state: JobState, jobs: u64, hits: u64) -> Self {
        Self { state, jobs, hits }
    }

    /// Chooses a sample of the row numbers from `first` to `last`. Returns how many rows each one
    /// stands for, and the numbers. The same range gives the same sample.
    #[must_use]
    pub fn rows(first: u64, last: u64) -> (u64, Vec<u64>) {
        let step = last.saturating_sub(first) / PROBES + 1;

        // Evenly spaced rows could all belong to one queue, if the jobs of several queues
        // alternate.
        let row = |part: u64| {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(part);
            first.saturating_add((part * step).saturating_add(hasher.finish() % step))
        };

        (step, (0..PROBES).map(row).collect())
    }
}
