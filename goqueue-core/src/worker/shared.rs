use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Report, controls::Controls, health::HealthCell, presence::Place, recorder::Outcomes,
    runner::ReadyJobs, running::RunningSet, settings::Settings, settler::Settlements,
    signal::second_signal, slots::Slots, stats::StatsCell, unknown::Unknown,
};
use crate::{
    context::StateMap,
    dead_letter::DeadLetters,
    driver::Driver,
    error::{Error, Result},
    middleware::JobService,
    queue::Queue,
    registry::Registry,
    schedule::Declared,
    telemetry::JobMetrics,
};

/// The time after which a call to the state store counts as hanging, unless `enqueue_timeout` is longer.
const HANGING: Duration = Duration::from_secs(10);

/// A callback for the metrics of settled runs.
pub(super) type OnComplete = Box<dyn Fn(&JobMetrics) + Send + Sync>;

/// The state shared by the tasks of a worker.
pub(super) struct Shared {
    pub(super) queue: Queue,
    pub(super) settings: Settings,
    pub(super) service: JobService,
    pub(super) registry: Arc<Registry>,
    /// Sorted.
    pub(super) job_names: Vec<&'static str>,
    pub(super) state: Arc<StateMap>,
    pub(super) sink: Option<Arc<dyn DeadLetters>>,
    pub(super) on_complete: Vec<OnComplete>,
    pub(super) schedules: Vec<Declared>,
    pub(super) slots: Slots,
    pub(super) ready: ReadyJobs,
    pub(super) running: RunningSet,
    pub(super) unknown: Unknown,
    pub(super) tasks: TaskTracker,
    pub(super) settlements: Settlements,
    pub(super) outcomes: Outcomes,
    pub(super) controls: Controls,
    pub(super) stats: StatsCell,
    pub(super) health: HealthCell,
    /// Where the worker is listed.
    pub(super) place: Mutex<Option<Place>>,
    /// Notifies the settler when reserving works again after a failure.
    pub(super) reached: watch::Sender<()>,
    /// Stops reserving jobs. A child of `abort`, so that aborting also stops.
    pub(super) stop: CancellationToken,
    /// Drops all handlers and releases their jobs.
    pub(super) abort: CancellationToken,
    /// Cancelled when all tasks of the worker have ended.
    pub(super) ended: CancellationToken,
}

impl Shared {
    pub(super) fn driver(&self) -> &dyn Driver {
        &**self.queue.driver()
    }

    pub(super) fn has_handler(&self, name: &str) -> bool {
        self.job_names.binary_search(&name).is_ok()
    }

    /// Awaits a call that is repeated regularly. It may take much longer than its interval, or it would never succeed on
    /// a slow backend.
    pub(super) async fn unless_hanging<T>(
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
    pub(super) async fn aborted(&self) {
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
    pub(super) fn announce(&self) {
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

    pub(super) fn report(&self) -> Report {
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
