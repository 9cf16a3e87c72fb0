//! Workers, which reserve, run and settle jobs.
//!
//! A job passes three stages. `fetch` reserves a job for each free slot, `run` admits it and calls its
//! handler, and `settle` sends the verdicts to the backend in batches. Beside them, `lease` extends the leases
//! of running jobs, `upkeep` runs the maintenance of the driver, and `monitor` reports on the worker.

mod builder;
pub(crate) mod fetch;
mod handle;
pub(crate) mod lease;
mod monitor;
pub(crate) mod run;
mod settings;
pub(crate) mod settle;
pub(crate) mod shared;
mod signal;
mod upkeep;

use std::{future::Future, sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::mpsc,
    task::JoinError,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::{
    sync::DropGuard,
    task::{AbortOnDropHandle, TaskTracker},
};
use tracing::Instrument;

use crate::{
    batch, control, error::Result, outcome::recorder::Recorder, queue::Queue, schedule::scheduler,
};

pub use builder::WorkerBuilder;
pub use handle::WorkerHandle;
pub(crate) use lease::running::RunningJob;
pub use monitor::{
    health::{Health, HealthStatus},
    latency::Latency,
    report::Report,
    stats::{OVERLOADED, WorkerStats},
};
pub use signal::shutdown_signal;

use fetch::Mode;
use lease::running::from_now;
use monitor::presence;
use settle::{Run, Settler};
use shared::Shared;

/// How long a cancelled handler may continue before its future is dropped.
pub const CANCEL_GRACE: Duration = Duration::from_millis(500);

/// How long a stopping worker waits for the backend to complete the current reservation and the
/// last settlements.
const BACKEND_GRACE: Duration = Duration::from_secs(5);

/// The part of that time that is left for the program to exit.
const EXIT: Duration = Duration::from_millis(250);

/// How long an aborted worker waits for its jobs to be released before it returns. The rest happens
/// in the background if the process continues.
const ABORT_GRACE: Duration = Duration::from_millis(500);

/// A worker that runs jobs of one or more queues. Created with [`Worker::builder`].
///
/// Only configuration and schema errors stop a worker. While the backend is unreachable, it retries
/// with backoff and then resumes.
///
/// ```
/// # use goqueue_core::{Queue, Worker, shutdown_signal};
/// # async fn example(queue: Queue) -> Result<(), goqueue_core::BoxError> {
/// let worker = Worker::builder(&queue).concurrency(32).build()?;
/// let report = worker.run_until(shutdown_signal()).await?;
/// println!("{} jobs finished", report.finished);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Worker {
    shared: Arc<Shared>,
    settler: Settler,
    recorder: Recorder,
    ended_members: mpsc::Receiver<Run>,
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
            biased;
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
            ended_members,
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
        let fetcher = part(&shared, &callers, fetch::run(own(), mode));
        let mut parts = vec![
            part(&shared, &callers, upkeep::run(own())),
            part(&shared, &callers, scheduler::run(own(), mode)),
            part(&shared, &recorders, record(own(), recorder, ended_members)),
            part(&shared, &writers, settler.run(own())),
            part(&shared, &others, lease::run(own())),
            part(&shared, &others, keep_permits(own())),
            part(&shared, &others, control::watch::run(own())),
            part(&shared, &others, watch_batches(own())),
        ];
        let presence = part(&shared, &others, presence::run(own()));
        let history = part(&shared, &others, report_history(own()));
        let runner = |_| part(&shared, &others, run::run(own()));
        parts.extend((0..Handle::current().metrics().num_workers()).map(runner));

        shared.stop.cancelled().await;
        let polls_end = from_now(fetch::longest_wait(&shared) + BACKEND_GRACE);
        let deadline = wind_down(&shared, &callers, &recorders, &writers).await;
        history.abort();
        let end_long_poll = async {
            if let Some(long_poll) = shared.driver().long_poll() {
                tokio::select! {
                    biased;
                    _ = timeout_at(deadline.max(polls_end), long_poll.end()) => {}
                    () = shared.aborted() => {}
                }
            }
        };
        let last_report = async {
            tokio::select! {
                biased;
                () = shared.aborted() => {}
                () = shared.history.finish(deadline) => {}
            }
        };
        presence.abort();
        // One deadline for all that features still have to store. What they leave behind expires.
        let leave =
            async { tokio::join!(shared.limits.leave(), last_report, presence::leave(&shared)) };
        let _ = tokio::join!(timeout_at(deadline, leave), end_long_poll);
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

/// Runs the recorders of outcomes and of batches. The first passes jobs to the second, so they end in this order.
async fn record(shared: Arc<Shared>, outcomes: Recorder, members: mpsc::Receiver<Run>) {
    let outcomes = async {
        outcomes.run(Arc::clone(&shared)).await;
        shared.member_ends.close();
    };
    tokio::join!(
        outcomes,
        batch::recorder::run(members, &shared.running, &shared.settlements)
    );
}

async fn keep_permits(shared: Arc<Shared>) {
    shared.limits.run(&shared.running).await;
}

async fn watch_batches(shared: Arc<Shared>) {
    tokio::join!(
        shared.batches.watch(&shared.running),
        batch::timers::run(&shared.batches.queue)
    );
}

async fn report_history(shared: Arc<Shared>) {
    shared.history.run().await;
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
/// grace periods limit the duration, whatever handlers and backend do. Returns when the last one ends.
async fn wind_down(
    shared: &Shared,
    callers: &TaskTracker,
    recorders: &TaskTracker,
    writers: &TaskTracker,
) -> Instant {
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
        biased;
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
        // The last settlements may have started to delete steps.
        shared.tasks.wait().await;
    };
    // Twice the grace period: a handler may use all of it, and its verdict must still be sent.
    let deadline = from_now(CANCEL_GRACE * 2 + BACKEND_GRACE - EXIT);
    let _ = timeout_at(deadline, all_end).await;
    deadline
}
