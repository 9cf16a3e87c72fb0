//! Workers: take jobs from their queues and run the handlers.
//!
//! Build a [`Worker`] from a queue, and run it until the program is told to stop. Any number of
//! workers, in any number of processes, can serve the same queues.
//!
//! ```
//! # use goqueue_core::{Queue, Result, Worker, shutdown_signal};
//! # async fn example(queue: Queue) -> Result<()> {
//! let worker = Worker::builder(&queue)
//!     .concurrency(16) // at most 16 jobs at once
//!     .build()?;
//! worker.run_until(shutdown_signal()).await?;
//! # Ok(()) }
//! ```
//!
//! On shutdown, running jobs have `worker.shutdown_grace` to finish. Those that take longer return
//! to their queues. [`WorkerBuilder`] has all options, and a [`WorkerHandle`] controls a running
//! worker and reports its health.
//!
//! Guides: `docs/src/getting-started.md`, `docs/src/timeouts.md` and `docs/src/operating.md`.

// A job passes three stages. `fetch` reserves jobs for the slots, `run` admits it and calls its
// handler, and `settle` sends the verdicts to the backend in batches. Beside them, `lease` extends
// the leases of running jobs, `upkeep` runs the maintenance of the driver, `poll` reads shared
// state, and `monitor` reports on the worker. The worker names no feature: they reach it through
// `hooks`.
//
// Debug builds assert these rules:
//
// 1. A job is in the `RunningSet` from its claim until it is settled, and it is settled once.
// 2. A worker never runs a job that it has tried to release. That call may still take effect, and
//    another worker may get the job.
// 3. A worker with one slot reserves nothing ahead.
// 4. A run in place has no lease, so it never goes to `Driver::settle`.
//
// A worker runs in its own task, which [`Worker::run_until`] only controls. So if that future is
// dropped, the worker still shuts down in order: it waits for the reservation in progress and
// releases its jobs. That counts as no attempt, since a deploy is not a failure of the job.

// The other files:
// - `builder/` and `settings.rs` configure a worker; `handle.rs` and `signal.rs` control it.
// - `shared.rs` has the state that its tasks share.
// - `alarm.rs`, `dormancy.rs` and `outage.rs` build on the poll: timers, idle workers and a failing
//   state store.
// - `in_place.rs` runs a job without claiming it.
// - `unserved.rs` maintains the queues that have no worker.

mod alarm;
mod builder;
mod dormancy;
mod encryption;
mod fetch;
mod handle;
pub(crate) mod hooks;
mod in_place;
mod lease;
pub(crate) mod monitor;
mod outage;
mod poll;
mod run;
mod settings;
mod settle;
mod shared;
mod signal;
mod unserved;
mod upkeep;

use std::{future::Future, sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    task::JoinError,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::{
    sync::DropGuard,
    task::{AbortOnDropHandle, TaskTracker},
};
use tracing::Instrument;

use self::run::Ready;
use crate::{context::after, error::Result, queue::Queue};

pub use builder::{LayerRole, WorkerBuilder};
pub(crate) use encryption::EncryptionMark;
pub use handle::WorkerHandle;
pub use monitor::{
    health::{Health, HealthStatus},
    latency::Latency,
    report::Report,
    stats::{OVERLOADED, WorkerStats},
};
pub use run::stopping::StopReason;
pub(crate) use run::stopping::knows_of_stop;
pub use signal::{StopSignal, shutdown_signal};
// For the consumer of the log; not part of the public API.
#[doc(hidden)]
pub use {
    run::{
        decision::{shortened, shortened_to},
        handler::panic_message,
    },
    signal::second_signal,
};

pub(crate) use self::{
    fetch::{Mode, queue_slots::QueueSlots, slots::Slots},
    lease::{blockers::TimedPolls, running::RunningSet},
    monitor::{info::REPORT_INTERVAL, presence::Presence},
    poll::POLL_INTERVAL,
    run::{
        admission::{ask_store, check_in_turn},
        decision::Decision,
        suspects::is_suspect,
    },
    settings::{Settings, TestMode},
    settle::{Counted, Onward, Run, Tries, add_simultaneous},
    shared::Shared,
};
pub(crate) use run::{shared_clock::UNRUN, suspects::SUSPECT};
pub(crate) use unserved::UnservedQueues;

/// How long a cancelled handler may continue before its future is dropped.
pub const CANCEL_GRACE: Duration = Duration::from_millis(500);

/// How long a stopping worker waits for the backend to complete the current reservation and the
/// last settlements.
const BACKEND_GRACE: Duration = Duration::from_secs(5);

/// The part of `BACKEND_GRACE` that is left for the program to exit.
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
///
/// Without any middleware, it logs these events:
///
/// | level | events |
/// | --- | --- |
/// | `ERROR` | a dead letter; the worker stops with an error; the result of a run cannot be stored |
/// | `WARN` | a failed run that is retried, unless a layer has logged it; a lost lease; a backend that does not respond |
/// | `INFO` | the worker starts, with its job types and queues, or stops; a job is discarded; the backend is back |
/// | `DEBUG` | any other failed run; a snoozed run |
#[derive(Debug)]
pub struct Worker {
    shared: Arc<Shared>,
    receivers: settle::Receivers,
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

    /// Runs until [`WorkerHandle::shutdown`]. To run a worker in the background, pass this future
    /// to `tokio::spawn`.
    ///
    /// # Errors
    /// As for [`run_until`](Worker::run_until).
    pub async fn run(self) -> Result<Report> {
        self.run_until(std::future::pending()).await
    }

    /// Runs until `signal` resolves, then shuts down gracefully.
    ///
    /// After the signal, the worker reserves no more jobs. Running jobs
    /// [hear of it](crate::JobContext::stopping), and may continue for the shutdown grace period.
    /// Then they are cancelled, have [`CANCEL_GRACE`] to stop, and are released unfinished, without
    /// counting an attempt if the backend supports it. With [`shutdown_signal`], a second signal
    /// aborts the worker like [`WorkerHandle::abort`].
    ///
    /// Dropping the handlers takes up to a second. Releasing their jobs and storing the last
    /// results takes up to five more. The worker also waits for the threads of
    /// [`blocking`](crate::JobContext::blocking), unless it is aborted.
    ///
    /// Dropping the returned future (a timeout, another `select!` branch, an aborted task) aborts
    /// the worker too: it reserves no more jobs, running handlers are dropped, and their jobs are
    /// released in the background within seconds. [`WorkerHandle::ended`] waits for that.
    ///
    /// # Errors
    /// An unrecoverable error, such as an incompatible schema. Running jobs get their grace period
    /// first.
    pub async fn run_until(self, signal: impl StopSignal + Send) -> Result<Report> {
        self.supervise(Mode::Serve, signal).await
    }

    /// Runs all due jobs, including those they enqueue, and returns when none are left. Scheduled
    /// jobs stay in the queue. It does wait for jobs that a limit holds back, and for those that it
    /// has put off for the rate of their group. For tests and one-off commands.
    ///
    /// # Errors
    /// As for [`run_until`](Worker::run_until), and also transient errors, since the queues cannot
    /// be drained while the backend is unreachable.
    pub async fn drain(self) -> Result<Report> {
        self.supervise(Mode::Drain, std::future::pending()).await
    }

    /// Supervises the worker, which runs in its own task so that it can shut down cleanly when this
    /// future is dropped.
    async fn supervise(self, mode: Mode, signal: impl StopSignal) -> Result<Report> {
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

    /// Neither generic nor async, so that the worker is compiled in this crate and not in each
    /// program.
    fn spawn(self, mode: Mode) -> tokio::task::JoinHandle<Result<Report>> {
        self.shared.mode.get_or_init(|| mode);
        run::siblings::join(&self.shared);
        tokio::spawn(self.live(mode).in_current_span())
    }

    /// Runs the worker from start to end. All tasks spawned here end with it.
    async fn live(self, mode: Mode) -> Result<Report> {
        let Self {
            shared,
            receivers,
            end: _end,
        } = self;
        shared.announce();

        // The tasks in `callers` end when the worker stops. Those in `settling` end when their
        // channels are closed.
        let [callers, settling, background, others] = [(); 4].map(|()| TaskTracker::new());
        let own = || Arc::clone(&shared);
        let fetcher = part(&shared, &callers, fetch::run(own(), mode, callers.clone()));
        let mut parts = vec![
            part(&shared, &callers, upkeep::run(own())),
            part(
                &shared,
                &settling,
                settle::record(own(), receivers.recorders),
            ),
            part(&shared, &settling, receivers.settler.run(own())),
            part(&shared, &others, lease::run(own())),
            part(&shared, &others, poll::run(own())),
        ];

        for hook in &shared.hooks.background {
            let hook = Arc::clone(hook);
            let worker = own();
            let task = async move {
                hook.run(&worker, mode).await;
                // Ending earlier would stop the worker.
                worker.stop.cancelled().await;
            };
            parts.push(part(&shared, &background, task));
        }

        let runner = |_| part(&shared, &others, run::run(own()));
        parts.extend((0..Handle::current().metrics().num_workers()).map(runner));

        shared.stop.cancelled().await;
        let polls_end = from_now(fetch::longest_wait(shared.settings.lease) + BACKEND_GRACE);
        let deadline = wind_down(&shared, &callers, &settling).await;
        shared.settled.cancel();
        background.close();

        let end_long_poll = async {
            if let Some(long_poll) = shared.driver().long_poll() {
                tokio::select! {
                    biased;
                    _ = timeout_at(deadline.max(polls_end), long_poll.end()) => {}
                    () = shared.aborted() => {}
                }
            }
        };
        let _ = tokio::join!(timeout_at(deadline, background.wait()), end_long_poll);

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

/// Returns the time this long from now.
fn from_now(duration: Duration) -> Instant {
    after(Instant::now(), duration)
}

/// Resumes the panic of a task. A task that did not panic was cancelled because the runtime is
/// shutting down.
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
/// grace periods limit the duration, except for the threads of `cx.blocking`. Returns the time at
/// which the last grace period ends.
async fn wind_down(shared: &Shared, callers: &TaskTracker, settling: &TaskTracker) -> Instant {
    for tracker in [callers, settling, &shared.tasks, &shared.threads] {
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
        shared.settle.close();
        settling.wait().await;
        // Features may have started work for the last jobs that were settled.
        shared.tasks.wait().await;
    };

    // Twice the grace period: a handler may use all of it, and its verdict must still be sent.
    let mut all_end = std::pin::pin!(all_end);
    loop {
        let deadline = from_now(CANCEL_GRACE * 2 + BACKEND_GRACE - EXIT);
        if timeout_at(deadline, &mut all_end).await.is_ok() || shared.threads.is_empty() {
            return deadline;
        }

        // The leases are renewed meanwhile. The runtime could not end before these threads either.
        shared.threads.wait().await;
    }
}
