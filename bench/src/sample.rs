//! A single measurement.

use std::time::Duration;

use tokio::time::Instant;

use crate::process::{self, cpu_time_of};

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

    /// Returns whether the round was long enough at this rate. If not, it has to be repeated with more jobs.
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
        let Sample { jobs, took, cpu } = part().await?;
        sum = Sample::new(sum.jobs + jobs, sum.took + took, sum.cpu + cpu);
    }
    Ok(sum)
}

/// A number of jobs, with their duration and processor time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    jobs: usize,
    took: Duration,
    /// The processor time of the client, and of the server if it was measured.
    cpu: Duration,
}

impl Sample {
    pub(crate) fn new(jobs: usize, took: Duration, cpu: Duration) -> Self {
        Self { jobs, took, cpu }
    }

    pub(crate) fn jobs(&self) -> usize {
        self.jobs
    }

    pub(crate) fn cpu(&self) -> Duration {
        self.cpu
    }

    /// Replaces the processor time with that of other processes.
    pub(crate) fn with_cpu(self, cpu: Duration) -> Self {
        Self { cpu, ..self }
    }

    /// Returns the jobs per second.
    pub(crate) fn rate(&self) -> f64 {
        self.jobs as f64 / self.took.as_secs_f64()
    }
}

/// Measures duration and processor time from its creation on.
#[derive(Debug)]
pub(crate) struct Meter {
    start: Instant,
    cpu: Duration,
}

impl Meter {
    pub(crate) fn start() -> Self {
        Self {
            start: Instant::now(),
            cpu: process::cpu_time().unwrap_or_default(),
        }
    }

    pub(crate) fn stop(&self, jobs: usize) -> Sample {
        let took = self.start.elapsed();
        let cpu = process::cpu_time().unwrap_or_default();
        Sample::new(jobs, took, cpu.saturating_sub(self.cpu))
    }
}

/// Measures the processor time of another process from its creation on.
#[derive(Debug)]
pub(crate) struct Watch {
    pid: u32,
    cpu: Duration,
}

impl Watch {
    pub(crate) fn on(pid: u32) -> Self {
        Self {
            pid,
            cpu: cpu_time_of(pid).unwrap_or_default(),
        }
    }

    pub(crate) fn so_far(&self) -> Duration {
        cpu_time_of(self.pid)
            .unwrap_or_default()
            .saturating_sub(self.cpu)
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
