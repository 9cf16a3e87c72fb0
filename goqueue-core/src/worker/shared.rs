use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Report,
    lease::running::RunningSet,
    monitor::{health::HealthCell, presence::Place, stats::StatsCell},
    run::{self, ReadyJobs},
    settings::Settings,
    settle::{self, Settlements},
    signal::second_signal,
};
use crate::{
    batch::member::Batches,
    control::watch::Controls,
    driver::Driver,
    error::{Error, Result},
    history::reporter::Reporter,
    limit::Limits,
    outcome::recorder::Outcomes,
    queue::Queue,
    schedule::Declared,
    telemetry::JobMetrics,
};

/// The time after which a call to the state store counts as hanging, unless `enqueue_timeout` is longer.
pub(crate) const HANGING: Duration = Duration::from_secs(10);

/// A callback for the metrics of settled runs.
pub(crate) type OnComplete = Box<dyn Fn(&JobMetrics) + Send + Sync>;

/// The state shared by the tasks of a worker. What only one stage needs is private to that stage.
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    pub(crate) settings: Settings,
    pub(super) run: run::Stage,
    pub(super) settle: settle::Stage,
    pub(super) on_complete: Vec<OnComplete>,
    pub(crate) schedules: Vec<Declared>,
    pub(crate) ready: ReadyJobs,
    pub(crate) running: RunningSet,
    pub(super) tasks: TaskTracker,
    pub(super) settlements: Settlements,
    pub(crate) outcomes: Outcomes,
    pub(super) batches: Batches,
    /// The final results of the jobs of batches and workflows.
    pub(super) member_ends: Settlements,
    pub(crate) controls: Arc<Controls>,
    pub(crate) limits: Limits,
    pub(super) stats: StatsCell,
    pub(super) health: HealthCell,
    pub(super) history: Reporter,
    /// Where the worker is listed.
    pub(super) place: Mutex<Option<Place>>,
    /// Notifies the settler when reserving works again after a failure.
    pub(super) reached: Arc<Notify>,
    /// Stops reserving jobs. A child of `abort`, so that aborting also stops.
    pub(crate) stop: CancellationToken,
    /// Drops all handlers and releases their jobs.
    pub(super) abort: CancellationToken,
    /// Cancelled when all tasks of the worker have ended.
    pub(super) ended: CancellationToken,
}

impl Shared {
    pub(crate) fn driver(&self) -> &dyn Driver {
        &**self.queue.driver()
    }

    /// Awaits a call that is repeated regularly. It may take much longer than its interval, or it would never succeed on
    /// a slow backend.
    pub(crate) async fn unless_hanging<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let after = self.queue.config().enqueue_timeout.max(HANGING);
        let backend = self.queue.state_lender().unwrap_or(self.driver());
        let driver = backend.capabilities().driver;
        timeout(after, call).await.unwrap_or(Err(Error::Timeout {
            driver,
            operation,
            after,
        }))
    }

    /// Waits until the worker is aborted. A second signal aborts only while the worker is stopping.
    pub(crate) async fn aborted(&self) {
        let second = async {
            self.stop.cancelled().await;
            second_signal().await;
        };
        tokio::select! {
            biased;
            () = self.abort.cancelled() => {}
            () = second => self.abort.cancel(),
        }
    }

    /// Logs the settings of the worker, so that a missing job type is visible.
    pub(crate) fn announce(&self) {
        let queues: Vec<_> = self
            .settings
            .queues
            .iter()
            .map(|(name, _)| name.as_str())
            .collect();
        tracing::info!(
            driver = self.queue.capabilities().driver,
            jobs = ?self.run.job_names(),
            ?queues,
            concurrency = self.settings.concurrency,
            "worker started"
        );
        if !self.queue.capabilities().durable {
            tracing::info!(
                "this driver stores jobs in memory: they are lost when the process exits"
            );
        }
    }

    pub(crate) fn report(&self) -> Report {
        let abandoned = self.running.len() as u64;
        let stats = self.stats.read(abandoned);
        Report {
            finished: stats.finished(),
            failed: stats.failed(),
            released: stats.released,
            abandoned,
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("settings", &self.settings)
            .field("jobs", &self.run.job_names())
            .finish_non_exhaustive()
    }
}
