//! For how long a worker is closed during the run of a suspect.
//!
//! Most suspects are healthy, and most jobs that kill a worker do so at once. So the worker first
//! closes only for seconds. A suspect that loses yet another worker is most likely the cause. It is
//! alone for most of its next run, and other jobs get in about once a minute.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::mark;
use crate::{
    context::{Interruption, RunningJob},
    retry::jitter,
    worker::Shared,
};

/// In a first trial, how long the suspect waits for other jobs.
const FIRST_PATIENCE: Duration = Duration::from_secs(6);
/// How long it is alone after that.
const FIRST_ALONE: Duration = Duration::from_secs(5);
/// The longest time for both, which keeps the wait of other jobs below ten seconds.
const FIRST_CLOSED: Duration = Duration::from_secs(9);

/// In a later trial, how long it waits for other jobs.
const PATIENCE: Duration = Duration::from_secs(20);
/// It is then alone for between this time and twice that. The time varies, so that a job which always
/// crashes after the same time does not always do so while the worker is open.
const ALONE: Duration = Duration::from_secs(30);
/// Then other jobs start for this long, before the worker closes again.
const OPEN: Duration = Duration::from_secs(10);

/// How long a suspect below its limit waits for other jobs, if other suspects cannot be put off.
const PATIENCE_OF_WHOLE_RUN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    /// How long the closed worker waits for its other jobs to end.
    pub(super) patience: Duration,
    /// Whether the worker then stops and releases those that are left.
    stops_long_jobs: bool,
    closed: Closed,
}

/// When the worker is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closed {
    AtTheStart,
    Repeatedly,
    /// For the whole run, since an open worker would get suspects that it cannot put off.
    Throughout,
}

impl Trial {
    /// Returns the trial of a suspect. `beyond_limit` is `None` below its limit, and 0 at it.
    pub(super) fn of(beyond_limit: Option<u32>, can_put_off: bool) -> Self {
        let (closed, patience) = match (can_put_off, beyond_limit) {
            (true, None) => (Closed::AtTheStart, FIRST_PATIENCE),
            (true, Some(_)) => (Closed::Repeatedly, PATIENCE),
            (false, None) => (Closed::Throughout, PATIENCE_OF_WHOLE_RUN),
            (false, Some(_)) => (Closed::Throughout, Duration::MAX),
        };

        // A worker that always has long jobs would never be alone with the suspect. It has lost two
        // workers as their only suspect by now, so those jobs would most likely be lost anyway.
        let stops_long_jobs = beyond_limit.is_some_and(|workers| workers > 0);
        Self {
            patience,
            stops_long_jobs,
            closed,
        }
    }

    /// Waits for the other jobs of the closed worker. Returns whether they have all ended.
    pub(super) async fn wait_until_alone(self, shared: &Shared, job: &RunningJob) -> bool {
        let running = &shared.running;
        if timeout(self.patience, running.alone(job)).await.is_ok() {
            return true;
        }
        if !self.stops_long_jobs {
            return false;
        }

        tracing::warn!(job = %job.lease().id, "releasing the other jobs, so that this one runs alone");
        for other in running.matching(|other| other.key != job.key) {
            other.stop(Interruption::Revoked);
        }
        running.alone(job).await;
        true
    }

    /// Opens and closes the worker until the run has `ended`, and then removes the suspect's mark.
    pub(super) async fn conduct(
        self,
        shared: Arc<Shared>,
        job: Arc<RunningJob>,
        mut is_marked: bool,
        ended: CancellationToken,
    ) {
        let run = Run {
            shared: &shared,
            ended: &ended,
        };
        let isolation = &shared.running.isolation;

        loop {
            if is_marked
                && run
                    .during(sleep(self.time_alone(&shared, &job)))
                    .await
                    .is_none()
            {
                break;
            }
            is_marked = is_marked && !unmark(&shared, &job).await;
            if self.closed == Closed::Throughout {
                isolation.end_turn(&job);
            } else {
                isolation.open(&job);
            }

            if self.closed != Closed::Repeatedly || run.during(sleep(OPEN)).await.is_none() {
                break;
            }

            isolation.close(&job);
            shared.interrupt_claim();
            tracing::info!(job = %job.lease().id, "running job alone again");
            match run.during(self.wait_until_alone(&shared, &job)).await {
                Some(true) => is_marked = mark::set(&shared, &job).await.is_ok(),
                Some(false) => {}
                None => break,
            }
        }

        // A worker that is killed while it stops is not lost because of this job, so the mark goes
        // then too.
        if is_marked {
            unmark(&shared, &job).await;
        }
    }

    fn time_alone(self, shared: &Shared, job: &RunningJob) -> Duration {
        match self.closed {
            Closed::AtTheStart => {
                let waited = shared.running.isolation.since_last_turn();
                FIRST_ALONE.min(FIRST_CLOSED.saturating_sub(waited))
            }
            Closed::Repeatedly => ALONE + jitter(ALONE, job.started),
            Closed::Throughout => Duration::MAX,
        }
    }
}

/// Removes the mark, and returns whether it is gone. It stays if the lease has expired, which
/// counts as a lost worker: a job can cause that by blocking the runtime.
async fn unmark(shared: &Shared, job: &RunningJob) -> bool {
    // After a blocked runtime, the task that watches the leases may not have run yet.
    let is_lost =
        job.interruption() == Some(Interruption::LeaseLost) || job.expires_at() <= Instant::now();
    !is_lost && mark::remove(shared, job).await
}

/// The run of a suspect, as its trial sees it.
struct Run<'a> {
    shared: &'a Shared,
    ended: &'a CancellationToken,
}

impl Run<'_> {
    /// Awaits `wait`. Returns `None` if the run ends first, or the worker begins to stop.
    async fn during<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => None,
            () = self.shared.stop.cancelled() => None,
            done = wait => Some(done),
        }
    }
}
