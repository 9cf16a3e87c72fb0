//! A single measurement.

use std::time::Duration;

use tokio::time::Instant;

/// The error type of the benchmarks.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The shortest round that counts.
pub(crate) const ROUND: Duration = Duration::from_secs(2);
/// The fewest times of which a latency is the median.
pub(crate) const SAMPLES: usize = 500;

/// The number of jobs in a round. It grows until they take [`ROUND`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundSize(usize);

impl RoundSize {
    pub(crate) fn new(first: usize) -> Self {
        Self(first.max(1))
    }

    pub(crate) fn jobs(self) -> usize {
        self.0
    }

    /// Returns whether the round was long enough at this rate. If not, it has to be repeated with
    /// more jobs.
    pub(crate) fn was_enough(&mut self, rate: f64) -> bool {
        let needed = rate * ROUND.as_secs_f64();
        let is_enough = self.0 as f64 >= needed;
        if !is_enough {
            // With room for a faster round, and bounded since a very short round says little.
            self.0 = ((needed * 1.3) as usize).clamp(self.0 + 1, self.0 * 100);
        }
        is_enough
    }
}

/// Repeats a measurement until its timed parts add up to [`ROUND`], and returns their sum.
pub(crate) async fn round<E, F>(mut part: impl FnMut() -> F) -> Result<Sample, E>
where
    F: Future<Output = Result<Sample, E>>,
{
    let mut sum = part().await?;
    while sum.took < ROUND {
        let Sample { jobs, took } = part().await?;
        sum.jobs += jobs;
        sum.took += took;
    }
    Ok(sum)
}

/// A number of jobs, and the time that they took.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    jobs: usize,
    took: Duration,
}

impl Sample {
    pub(crate) fn jobs(&self) -> usize {
        self.jobs
    }

    /// Returns the jobs per second.
    pub(crate) fn rate(&self) -> f64 {
        self.jobs as f64 / self.took.as_secs_f64()
    }
}

/// Measures the time from its creation on.
#[derive(Debug)]
pub(crate) struct Meter(Instant);

impl Meter {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn stop(&self, jobs: usize) -> Sample {
        let took = self.0.elapsed();
        Sample { jobs, took }
    }
}

/// Returns a percentile of `values`; `share` is between 0 and 1.
pub(crate) fn percentile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().saturating_sub(1);
    let place = (last as f64 * share).round() as usize;
    sorted.get(place).copied().unwrap_or(f64::NAN)
}
