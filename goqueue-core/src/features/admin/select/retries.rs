//! Counts the retrying jobs of a queue, for metrics.

use serde::{Deserialize, Serialize};

use super::State;
use crate::{driver::QueueStats, error::Result, job::QueueName, queue::Queue};

/// The retrying jobs of a queue.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Retries {
    /// Their number.
    pub jobs: u64,
    /// How many milliseconds ago the oldest one was enqueued.
    pub oldest_ms: u64,
    /// Whether some scheduled jobs were not read, so that there may be more.
    pub is_partial: bool,
}

impl Retries {
    /// How many scheduled jobs a regular sample reads.
    pub const SAMPLE: u64 = 1_000;
}

impl Queue {
    /// Counts the retrying jobs among the `most` scheduled jobs that are due first. Returns `None`
    /// if the backend cannot list jobs.
    #[doc(hidden)]
    pub async fn retries(
        &self,
        queue: &QueueName,
        counts: &QueueStats,
        most: u64,
    ) -> Result<Option<Retries>> {
        if !self.can_look_up() {
            return Ok(None);
        }
        if counts.scheduled == 0 {
            return Ok(Some(Retries::default()));
        }

        let scheduled = self.jobs().queue(queue.as_str()).state(State::Scheduled);
        let mut reader = scheduled.reader(None).await?;

        let mut found = Retries::default();
        while !reader.is_done() && reader.checked < most {
            let left = usize::try_from(most - reader.checked).unwrap_or(usize::MAX);
            let page = reader.next_page(left).await?;
            for job in page.iter().filter(|job| job.state() == State::Retrying) {
                let age = reader.now.saturating_sub(job.since().unwrap_or(u64::MAX));
                found.jobs += 1;
                found.oldest_ms = found.oldest_ms.max(age);
            }
        }

        found.is_partial = !reader.is_done();
        Ok(Some(found))
    }
}
