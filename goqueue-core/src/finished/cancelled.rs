//! Stores the end of jobs that are removed while they wait, which no worker sees.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    run::{Details, Draft},
    writer::{PATIENCE, PER_CALL},
};
use crate::{
    job::{Envelope, QueueName},
    queue::Queue,
    store::within,
    system::{now_millis, random_number},
    telemetry::JobOutcome,
};

/// How long callers leave a store alone that has failed, so that cancelling many jobs does not wait for it each time.
const PAUSE: Duration = Duration::from_secs(5);

impl Queue {
    pub(crate) fn keeps_finished(&self) -> bool {
        self.config().finished.keep.is_some()
    }

    /// Stores a job as cancelled, given the bytes that were removed from its queue.
    pub(crate) async fn finish_removed(&self, queue: &QueueName, body: &[u8]) {
        if self.keeps_finished()
            && let Ok(job) = Envelope::decode(body)
        {
            let why = match job.is_debounced {
                true => "replaced or cancelled while it waited",
                false => "cancelled while it waited",
            };
            self.finish_waiting(queue, &[&job], why).await;
        }
    }

    /// Stores jobs as cancelled. A failure is counted and logged.
    pub(crate) async fn finish_waiting(&self, queue: &QueueName, jobs: &[&Envelope], why: &str) {
        if !self.keeps_finished() {
            return;
        }
        let run = |job: &&Envelope| {
            let details = Details {
                run: random_number(),
                error: Some(why.into()),
                ..Details::default()
            };
            let draft = Draft {
                id: job.id,
                queue,
                job: Some(job),
                outcome: JobOutcome::Cancelled,
                ended_at: now_millis(),
                details,
                output: None,
            };
            draft.into_run(self.codecs())
        };
        let failed_at = &self.finished_backend().failed_at;
        for jobs in jobs.chunks(PER_CALL.0) {
            if failed_at.lock().is_some_and(|at| at.elapsed() < PAUSE) {
                self.miss_runs(jobs.len() as u64);
                continue;
            }
            let runs = Vec::from_iter(jobs.iter().map(run));
            // Boxed, so that it does not enlarge the futures of callers that keep no finished jobs.
            let add = Box::pin(self.add_runs(&runs));
            if let Err(error) =
                within(&**self.driver(), "store finished jobs", 2 * PATIENCE, add).await
            {
                *failed_at.lock() = Some(Instant::now());
                let missed = self.miss_runs(jobs.len() as u64);
                tracing::warn!(%error, missed, "failed to store cancelled jobs as finished");
            }
        }
    }
}
