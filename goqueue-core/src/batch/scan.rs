//! Looks for the jobs of batches in the queues. That takes long, so only rare events do it.

use std::time::Duration;

use tokio::time::Instant;

use super::{BatchId, head::Head, ledger::Ledger};
use crate::{
    driver::{JobInfo, JobState},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    store::Pages,
};

/// The number of jobs per call.
const CHUNK: usize = 500;
/// The longest scan of a timer, which has to end while the timer belongs to its worker.
pub(super) const LONG_SCAN: Duration = Duration::from_secs(8);
/// The longest scan for which a caller waits.
pub(super) const SHORT_SCAN: Duration = Duration::from_secs(2);
/// In the order in which jobs move, and back to the first, so that few are missed. A job may be seen more than once.
pub(super) const LIVE: [JobState; 4] = [
    JobState::Scheduled,
    JobState::Ready,
    JobState::Running,
    JobState::Scheduled,
];

/// A job in a queue.
pub(super) struct Found<'a> {
    pub(super) queue: &'a QueueName,
    pub(super) info: &'a JobInfo,
    pub(super) envelope: &'a Envelope,
}

impl Found<'_> {
    /// Returns the role of the job if it belongs to this batch.
    pub(super) fn role_in(&self, batch: BatchId) -> Option<Role> {
        let of = self.envelope.batch.as_ref()?;
        (of.id == batch).then_some(of.role)
    }
}

impl Ledger {
    /// Returns the waiting or running job with this id, if the backend can tell.
    pub(super) async fn look_up(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        if !self.queue.can_look_up() {
            return Ok(None);
        }
        self.queue.job(queue.as_str(), id).info().await
    }

    /// Visits the jobs in the queues that `head` names, or else in all. Returns whether it has seen all of
    /// them in time.
    pub(super) async fn scan_queues(
        &self,
        head: Option<&Head>,
        states: &[JobState],
        limit: Duration,
        mut visit: impl FnMut(Found<'_>) + Send,
    ) -> Result<bool> {
        if !self.queue.can_look_up() {
            return Ok(false);
        }
        let (inspect, began) = (self.queue.inspect()?, Instant::now());
        let queues = match head.and_then(|head| head.queues.as_ref()) {
            Some(queues) => queues.iter().cloned().collect(),
            None => {
                self.queue
                    .within_deadline("list queues", inspect.queues())
                    .await?
            }
        };
        for state in states {
            for queue in &queues {
                let mut pages = Pages::of(CHUNK);
                let peek = |page| {
                    self.queue
                        .within_deadline("list jobs", inspect.peek(queue, *state, page))
                };
                while !pages.is_done() {
                    if began.elapsed() > limit {
                        return Ok(false);
                    }
                    for info in pages.next(peek).await?.iter().flatten() {
                        if let Ok(envelope) = &Envelope::decode(&info.body) {
                            visit(Found {
                                queue,
                                info,
                                envelope,
                            });
                        }
                    }
                }
            }
        }
        Ok(true)
    }
}
