//! Workers, which reserve, run and settle jobs.
//!
//! A worker consists of several tasks. The *fetcher* reserves a job for each free slot. The *runners*
//! start the jobs; those that wait continue in a task of their own. The *recorder* stores the outcomes
//! of tracked jobs. The *settler* sends verdicts to the backend in batches. The *keeper* extends the
//! leases of running jobs. The *controls* tell which queues are paused and which jobs cancelled.
//! The *scheduler* enqueues the jobs of schedules. *Upkeep* runs the maintenance of the driver. *Presence*
//! reports the worker, so that it can be listed.

mod admission;
mod builder;
mod controls;
mod dead_letter;
mod executor;
mod fetcher;
mod handle;
mod health;
mod keeper;
mod latency;
mod load;
mod presence;
mod recorder;
mod report;
mod runner;
mod running;
mod scheduler;
mod settings;
mod settler;
mod shared;
mod signal;
mod slots;
mod stats;
mod suspects;
mod unknown;
mod upkeep;
mod verdict;
mod weights;

use std::{future::Future, sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    task::JoinError,
    time::{sleep, timeout, timeout_at},
};
use tokio_util::{
    sync::DropGuard,
    task::{AbortOnDropHandle, TaskTracker},
};
use tracing::Instrument;

use crate::{error::Result, queue::Queue};

pub use builder::WorkerBuilder;
pub use handle::WorkerHandle;
pub use health::{Health, HealthStatus};
pub use latency::Latency;
pub use report::Report;
pub(crate) use running::RunningJob;
pub use signal::shutdown_signal;
pub use stats::{OVERLOADED, WorkerStats};

use fetcher::Mode;
use recorder::Recorder;
use running::from_now;
use settler::Settler;
use shared::Shared;

/// How long a cancelled handler may continue before its future is dropped.
pub const CANCEL_GRACE: Duration = Duration::from_millis(500);

/// How long a stopping worker waits for the backend to complete the current reservation and the
/// last settlements.
const BACKEND_GRACE: Duration = Duration::from_secs(5);

/// How long an aborted worker waits for its jobs to be released before it returns. The rest happens
/// in the background if the process continues.
const ABORT_GRACE: Duration = Duration::from_millis(500);

/// A worker that runs jobs of one or more queues. Created with [`Worker::builder`].
///
/// Only configuration and schema errors stop a worker. While the backend is unreachable, it retries
/// with backoff and then resumes.
#[derive(Debug)]
pub struct Worker {
    shared: Arc<Shared>,
    settler: Settler,
    recorder: Recorder,
    /// Signals that all tasks of the worker have ended.
    end: DropGuard,
}

impl Worker {
    /// Creates a builder with the backend and the configuration of this queue.
    pub fn builder(queue: &Queue) -> WorkerBuilder {
        WorkerBuilder::new(queue.clone())
    }

    /// Returns a handle to control and monitor the worker. Get it before running the worker.
    #[must_use]
    pub fn handle(&self) -> WorkerHandle {
        WorkerHandle::new(Arc::clone(&self.shared))
    }

    /// Runs until [`WorkerHandle::shutdown`].
    ///
    /// # Errors
    /// As for [`run_until`](Worker::run_until).
    pub async fn run(self) -> Result<Report> {
        self.run_until(std::future::pending()).await
    }

    /// Runs until `signal` resolves, then shuts down gracefully.
    ///
    /// After the signal, the worker reserves no more jobs. Running jobs may continue for the
    /// shutdown grace period. Then they are cancelled, have [`CANCEL_GRACE`] to stop, and are
    /// released unfinished, without counting an attempt if the backend supports it. With
    /// [`shutdown_signal`], a second signal aborts the worker like [`WorkerHandle::abort`].
    ///
    /// Dropping the returned future (a timeout, another `select!` branch, an aborted task) aborts
    /// the worker too: it reserves no more jobs, running handlers are dropped, and their jobs are
    /// released in the background within seconds. [`WorkerHandle::ended`] waits for that.
    ///
    /// # Errors
    /// An unrecoverable error, such as an incompatible schema. Running jobs get their grace period
    /// first.
    pub async fn run_until(self, signal: impl Future<Output = ()> + Send) -> Result<Report> {
        self.supervise(Mode::Serve, signal).await
    }

    /// Runs all due jobs, including those they enqueue, and returns when none are left. Scheduled
    /// jobs stay in the queue. For tests and one-off commands.
    ///
    /// # Errors
    /// As for [`run_until`](Worker::run_until), and also transient errors, since the queues cannot
    /// be drained while the backend is unreachable.
    pub async fn drain(self) -> Result<Report> {
        self.supervise(Mode::Drain, std::future::pending()).await
    }

    /// Supervises the worker, which runs in its own task so that it can shut down cleanly when this
    /// future is dropped.
    async fn supervise(self, mode: Mode, signal: impl Future<Output = ()>) -> Result<Report> {
        let shared = Arc::clone(&self.shared);
        let _abort_on_drop = shared.abort.clone().drop_guard();
        let life = self.spawn(mode);
        let stop_on_signal = async {
            signal.await;
            shared.stop.cancel();
            std::future::pending().await
        };
        let aborted = async {
            shared.aborted().await;
            sleep(ABORT_GRACE).await;
        };
        tokio::select! {
            ended = life => match ended {
                Ok(report) => report,
                Err(error) => {
                    pass_panic_on(error);
                    Ok(shared.report())
                }
            },
            () = aborted => Ok(shared.report()),
            never = stop_on_signal => never,
        }
    }

    /// Neither generic nor async, so that the worker is compiled in this crate and not in each program.
    fn spawn(self, mode: Mode) -> tokio::task::JoinHandle<Result<Report>> {
        tokio::spawn(self.live(mode).in_current_span())
    }

    /// Runs the worker from start to end. All tasks spawned here end with it.
    async fn live(self, mode: Mode) -> Result<Report> {
        let Self {
            shared,
            settler,
            recorder,
            end: _end,
        } = self;
        shared.announce();
        // Fetcher, upkeep and scheduler end when the worker stops, recorder and settler when their channels are closed.
        let (callers, recorders, writers, others) = (
            TaskTracker::new(),
            TaskTracker::new(),
            TaskTracker::new(),
            TaskTracker::new(),
        );
        let own = || Arc::clone(&shared);
        let fetcher = part(&shared, &callers, fetcher::run(own(), mode));
        let mut parts = vec![
            part(&shared, &callers, upkeep::run(own())),
            part(&shared, &callers, scheduler::run(own(), mode)),
            part(&shared, &recorders, recorder.run(own())),
            part(&shared, &writers, settler.run(own())),
            part(&shared, &others, keeper::run(own())),
            part(&shared, &others, controls::run(own())),
        ];
        let presence = part(&shared, &others, presence::run(own()));
        let runner = |_| part(&shared, &others, runner::run(own()));
        parts.extend((0..Handle::current().metrics().num_workers()).map(runner));

        shared.stop.cancelled().await;
        wind_down(&shared, &callers, &recorders, &writers).await;
        if let Some(long_poll) = shared.driver().long_poll() {
            tokio::select! {
                () = long_poll.end() => {}
                () = shared.aborted() => {}
            }
        }
        presence.abort();
        presence::leave(&shared).await;
        // A stopped worker is not loaded.
        shared.stats.load.now(false);
        let report = shared.report();
        tracing::info!(
            finished = report.finished,
            failed = report.failed,
            released = report.released,
            abandoned = report.abandoned,
            "worker stopped"
        );
        for part in parts {
            if part.is_finished() {
                part.await.unwrap_or_else(pass_panic_on);
            }
        }
        // Jobs of a hanging reservation are recovered when their leases expire.
        if fetcher.is_finished() {
            match fetcher.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::error!(%error, "worker stopped: unrecoverable error");
                    return Err(error);
                }
                Err(error) => pass_panic_on(error),
            }
        }
        Ok(report)
    }
}

/// Resumes the panic of a task. Otherwise it was cancelled because the runtime is shutting down.
fn pass_panic_on(error: JoinError) {
    if let Ok(panic) = error.try_into_panic() {
        std::panic::resume_unwind(panic);
    }
}

/// Spawns an essential task. The worker stops when it ends, even by a panic.
fn part<T: Send + 'static>(
    shared: &Shared,
    tracker: &TaskTracker,
    run: impl Future<Output = T> + Send + 'static,
) -> AbortOnDropHandle<T> {
    let stop = shared.stop.clone().drop_guard();
    AbortOnDropHandle::new(tracker.spawn(async move {
        let _stop = stop;
        run.await
    }))
}

/// Waits for running jobs, cancels those that do not end in time, and settles all of them. The
/// grace periods limit the duration, whatever handlers and backend do.
async fn wind_down(
    shared: &Shared,
    callers: &TaskTracker,
    recorders: &TaskTracker,
    writers: &TaskTracker,
) {
    for tracker in [callers, recorders, writers, &shared.tasks] {
        tracker.close();
    }
    let grace_ends = from_now(shared.settings.shutdown_grace);
    let jobs_end = async {
        // Jobs of a reservation that completes during the shutdown may still be started.
        let _ = timeout(BACKEND_GRACE, callers.wait()).await;
        shared.tasks.wait().await;
    };
    tokio::select! {
        _ = timeout_at(grace_ends, jobs_end) => {}
        () = shared.abort.cancelled() => {}
    }
    shared.running.stop_all();
    let all_end = async {
        // Needed after any grace period, to release the jobs of the last reservation.
        callers.wait().await;
        shared.tasks.wait().await;
        shared.outcomes.settlements.close();
        recorders.wait().await;
        shared.settlements.close();
        writers.wait().await;
    };
    // Twice the grace period: a handler may use all of it, and its verdict must still be sent.
    let _ = timeout(CANCEL_GRACE * 2 + BACKEND_GRACE, all_end).await;
}
