use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Report,
    fetch::slots::Slots,
    lease::running::RunningSet,
    monitor::{health::HealthCell, presence::Place, stats::StatsCell},
    run::{ReadyJobs, unknown::Unknown},
    settings::Settings,
    settle::Settlements,
    signal::second_signal,
};
use crate::{
    batch::member::Batches,
    context::StateMap,
    control::watch::Controls,
    dead_letter::DeadLetters,
    driver::Driver,
    error::{Error, Result},
    middleware::JobService,
    outcome::recorder::Outcomes,
    queue::Queue,
    registry::Registry,
    schedule::Declared,
    telemetry::JobMetrics,
};

/// The time after which a call to the state store counts as hanging, unless `enqueue_timeout` is longer.
pub(crate) const HANGING: Duration = Duration::from_secs(10);

/// A callback for the metrics of settled runs.
pub(crate) type OnComplete = Box<dyn Fn(&JobMetrics) + Send + Sync>;

/// The state shared by the tasks of a worker.
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    pub(crate) settings: Settings,
    pub(crate) service: JobService,
    pub(crate) registry: Arc<Registry>,
    /// Sorted.
    pub(crate) job_names: Vec<&'static str>,
    pub(crate) state: Arc<StateMap>,
    pub(crate) sink: Option<Arc<dyn DeadLetters>>,
    pub(crate) on_complete: Vec<OnComplete>,
    pub(crate) schedules: Vec<Declared>,
    pub(crate) slots: Slots,
    pub(crate) ready: ReadyJobs,
    pub(crate) running: RunningSet,
    pub(crate) unknown: Unknown,
    pub(crate) group_rates: crate::group_rate::GroupRates,
    pub(crate) tasks: TaskTracker,
    pub(crate) settlements: Settlements,
    pub(crate) outcomes: Outcomes,
    pub(crate) batches: Batches,
    /// The final results of the jobs of batches and workflows.
    pub(crate) member_ends: Settlements,
    pub(crate) controls: Controls,
    pub(crate) stats: StatsCell,
    pub(crate) health: HealthCell,
    /// Where the worker is listed.
    pub(crate) place: Mutex<Option<Place>>,
    /// Notifies the settler when reserving works again after a failure.
    pub(crate) reached: watch::Sender<()>,
    /// Stops reserving jobs. A child of `abort`, so that aborting also stops.
    pub(crate) stop: CancellationToken,
    /// Drops all handlers and releases their jobs.
    pub(crate) abort: CancellationToken,
    /// Cancelled when all tasks of the worker have ended.
    pub(crate) ended: CancellationToken,
}

impl Shared {
    pub(crate) fn driver(&self) -> &dyn Driver {
        &**self.queue.driver()
    }

    pub(crate) fn has_handler(&self, name: &str) -> bool {
        self.job_names.binary_search(&name).is_ok()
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
            jobs = ?self.job_names,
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
            .field("jobs", &self.job_names)
            .finish_non_exhaustive()
    }
}
