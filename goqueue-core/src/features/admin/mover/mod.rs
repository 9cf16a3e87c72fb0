//! Moving jobs to another backend: a backlog once, or an outbox continuously.
//!
//! A [`Mover`] reads a page of jobs, stores them in the target, and then deletes them from the
//! source. So it can be killed at any moment, and started again.
//!
//! ```
//! # use goqueue_core::{Config, Queue, Result, mover::Mover};
//! # async fn example() -> Result<()> {
//! let old = Queue::connect(&Config::load()?.with_driver("redis://localhost")).await?;
//! let new = Queue::connect(&Config::load()?.with_driver("postgres://app@localhost/shop")).await?;
//! let report = Mover::new(&old, &new).run().await?;
//! println!("moved {} jobs and {} dead letters", report.jobs, report.dead_letters);
//! # Ok(()) }
//! ```
//!
//! An *outbox* is a queue in your own database whose jobs are passed on to another backend.
//! [`Mover::forward_until`] runs one.
//!
//! Guide: `docs/src/moving-jobs.md`.
//!
//! # Jobs
//!
//! | what | how it moves |
//! | --- | --- |
//! | ids, payloads, headers, options | unchanged |
//! | due times | never earlier; later by about the time of one read and one push |
//! | ordering keys | each key in its order |
//! | unique keys | with the rest of `unique_for`. A job whose key is taken in the target is dropped, logged and counted. If it is tracked, its status there is `Cancelled` |
//! | `replace` | the later call wins, whichever backend it went to |
//! | `unique_until_started` | a run still follows each change. A job stays in the source while an open transaction has dropped a duplicate of it |
//! | attempts | with the last error |
//! | dead letters | with their reason, error, attempts and time |
//! | cancelled jobs | dropped and counted |
//!
//! The `unique_for` of jobs that have ended, finished jobs and the message log do not move. Jobs
//! that have both an ordering key and a unique key move slowly, since each round trip carries only
//! one of them for each ordering key.
//!
//! These jobs stay in the source, each with the later jobs of its ordering key. A move reports them
//! with the reason. An outbox logs them once a minute, and polls more slowly if they are many.
//!
//! - Running jobs, and jobs in a newer storage format.
//! - Jobs that are too large for the target, that it refuses, or whose keys or tracking it does not
//!   support.
//! - Jobs and dead letters of batches and workflows that stay.
//! - Jobs and dead letters that need features of a newer release, unless both backends use the same
//!   state store.
//!
//! A target that is the source is refused, whatever its URL. A mover waits while another one takes
//! the same queue out of its target, so outboxes cannot form a circle or a chain. In an outbox, a
//! transaction that stays open does not hold up the jobs of others. Cancel a batch from `into_job`
//! in the target.
//!
//! # The state store
//!
//! Before the jobs, a move carries over the records of the state store, unless both backends use
//! the same `state.url`. It reads all records of the source, also for a single queue. On Redis, it
//! scans all keys of the database.
//!
//! | what | how it moves |
//! | --- | --- |
//! | pauses, limits that were set at run time, holds of limits and groups | copied for the queues that move. The jobs follow two seconds later, when the workers of the target have seen them |
//! | the starts that count towards a rate | copied, unless the target counts for that limit already |
//! | cancelled job names | copied if the queue is empty in the target. Otherwise they would cancel its own jobs |
//! | steps, waits, signals, receipts of `once_in`, earlier errors, results, heartbeats of endpoints | copied with the time that they have left |
//! | the key that signs the URLs of callbacks | copied, unless the target has its own |
//! | unread messages, the history, records that this release does not know | copied only if all queues move. Otherwise the report names them, except for the history |
//! | schedules that were set at run time | moved with the queue of their job. One stays if the target has another with its name |
//! | declared schedules | copied with their last run and their pause. If the schedule has already run in the target, only its pause is copied |
//! | batches and workflows | moved: they continue in the target, and the source no longer has them |
//!
//! If the target has its own pause, or a limit that was set at run time with the same name, it
//! keeps that. For 30 days, repeating the move does not bring back a pause or a limit that you have
//! removed in the target.
//!
//! Batches and workflows move all together, and only if all queues move, no job is running in the
//! source, and the target can hold each of their jobs that is in a queue. Otherwise they stay whole
//! in the source, and can finish there. Likewise, a job that waits for a child only moves with that
//! child if all queues do. [`MoveReport::not_carried`] lists the records that stayed.
//!
//! # Interrupted moves
//!
//! A mover reads up to 500 jobs at a time. If it stores them again, the target recognizes them for
//! this long:
//!
//! | job | recognized |
//! | --- | --- |
//! | with a unique key | as long as the key is taken |
//! | with an ordering key only | until it has ended, and at least for [`remember_for`](Mover::remember_for) |
//! | without keys | until it has ended |
//!
//! For this, each job without a unique key gets one that begins with `goqueue.moved:`. Handlers do
//! not see it.
//!
//! A job that is not recognized runs twice. Both runs come before the next job of its ordering key,
//! as in A, A, B. Only if the mover resumes later than `remember_for` may the last 500 jobs run
//! again as a sequence, as in A, B, A, B.

// The files:
//
// - `lock.rs` compares the backends, and allows one mover per queue.
// - `records.rs` copies the state store. `settings.rs`, `schedules.rs` and `batches.rs` handle the
//   records with rules of their own.
// - `jobs.rs` makes one *pass* over the jobs of a queue. `prepare.rs` fits each job to the target,
//   and `store.rs` stores it there.
// - `dead_letters.rs` moves the dead letters.
// - `outbox.rs` repeats passes until it is stopped.
// - `report.rs` counts what has moved and what stays.

mod batches;
mod dead_letters;
mod jobs;
mod lock;
mod outbox;
mod prepare;
mod records;
mod report;
mod schedules;
mod settings;
mod store;

use std::{fmt, future::pending, pin::pin, sync::atomic::AtomicBool, time::Duration};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{
    driver::{RecordWrite, Transfer},
    error::{Error, Result},
    job::QueueName,
    queue::Queue,
    worker::StopSignal,
};

pub(crate) use lock::{LOCK, PROBE};
use records::{Calls, Scope};
use report::Reasons;
pub use report::{Left, MoveReport};
pub(crate) use settings::MOVED;

/// The name of the lock for the records of the state store. No queue has it.
const ALL_STATE: &str = "*";

/// A move starts no further pass once it has removed more than this many times the jobs that were
/// waiting in the queue at first. That leaves room for jobs that arrive meanwhile.
const MAX_BACKLOG_FACTOR: u64 = 2;

type OnProgress = Box<dyn Fn(&MoveReport) + Send + Sync>;

/// Moves jobs to another backend, at least once, with their ids, due times, keys and attempts.
///
/// [`run`](Self::run) first carries what the state store has: pauses, limits, steps, results,
/// batches and schedules.
///
/// Running jobs stay in the source, and so do those that the
/// target cannot hold, each with the later jobs of its ordering key. Stop or pause the workers of
/// the source: a job that they start while it moves runs on both backends.
///
/// ```
/// # use goqueue_core::{Queue, Result, mover::Mover};
/// # async fn example(old: Queue, new: Queue) -> Result<()> {
/// let report = Mover::new(&old, &new).queues(["mail"]).run().await?;
/// println!("moved {} jobs; left: {:?}", report.jobs, report.left);
/// # Ok(()) }
/// ```
#[must_use = "a mover does nothing until it is run"]
pub struct Mover {
    source: Queue,
    target: Queue,
    queues: Option<Vec<String>>,
    lease: Duration,
    poll_interval: Duration,
    remember_for: Duration,
    on_progress: OnProgress,
    report: Mutex<MoveReport>,
    /// Whether source and target have the same state store. `compare_backends` sets it.
    shares_state: AtomicBool,
    /// Whether parents and the children that they call may move. `carry_state` sets it, and
    /// `prepare.rs` reads it.
    calls: Mutex<Calls>,
    /// The timers of waits that were copied, with their original times. `carry_state` adds them,
    /// and `start_timers` takes them.
    timers: Mutex<Vec<RecordWrite>>,
    /// `until` cancels it, and the work checks it between steps.
    stop: CancellationToken,
}

impl Mover {
    /// Creates a mover for all queues of `source`. The enqueue hooks of `target` do not run.
    pub fn new(source: &Queue, target: &Queue) -> Self {
        Self {
            source: source.patient(),
            target: target.patient(),
            queues: None,
            lease: Duration::from_secs(10),
            poll_interval: Duration::from_millis(100),
            remember_for: Duration::from_secs(3_600),
            on_progress: Box::new(|_| {}),
            report: Mutex::default(),
            shares_state: AtomicBool::new(false),
            calls: Mutex::default(),
            timers: Mutex::default(),
            stop: CancellationToken::new(),
        }
    }

    /// Moves only these queues.
    pub fn queues(mut self, queues: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.queues = Some(queues.into_iter().map(Into::into).collect());
        self
    }

    /// Sets how long other movers wait for a queue after this one was killed. Defaults to 10
    /// seconds.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets how often [`forward_until`](Self::forward_until) polls an empty queue. Defaults to 100
    /// ms.
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets how long the target recognizes a job with an ordering key, even after it has run. A
    /// mover that resumes later than this may repeat the last jobs of a key. Defaults to one hour,
    /// and takes one unique key per job in the target.
    pub fn remember_for(mut self, time: Duration) -> Self {
        self.remember_for = time;
        self
    }

    /// Calls a function with the totals after each step.
    pub fn on_progress(mut self, call: impl Fn(&MoveReport) + Send + Sync + 'static) -> Self {
        self.on_progress = Box::new(call);
        self
    }

    /// Moves the shared state, the waiting jobs and the dead letters. Waits while another mover has
    /// one of the queues.
    ///
    /// # Errors
    /// An invalid setting, a target that is the source, [`Error::Unsupported`] if the source cannot
    /// export jobs, or the first error of a backend. Running it again continues the move.
    pub async fn run(self) -> Result<MoveReport> {
        self.run_until(pending()).await
    }

    /// Like [`run`](Self::run), but ends after the current step when `stop` completes.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn run_until(self, stop: impl StopSignal) -> Result<MoveReport> {
        self.until(
            async {
                stop.await;
            },
            self.move_all(),
        )
        .await
    }

    /// Forwards jobs as they arrive, until `stop` completes: the source is an outbox. Dead letters
    /// and the shared state stay. Errors of the backends are logged and retried. Any number of
    /// processes may do this; one at a time serves each queue.
    ///
    /// # Errors
    /// An invalid setting, a target that is the source, or an error that
    /// [is fatal](Error::is_fatal).
    pub async fn forward_until(self, stop: impl StopSignal) -> Result<MoveReport> {
        self.until(
            async {
                stop.await;
            },
            self.forward_all(),
        )
        .await
    }

    /// Checks the settings, and runs `work`. After `stop`, it still awaits `work`, so that the
    /// current step completes.
    async fn until(
        &self,
        stop: impl Future<Output = ()>,
        work: impl Future<Output = Result<()>>,
    ) -> Result<MoveReport> {
        self.check()?;

        let mut work = pin!(work);
        tokio::select! {
            biased;
            () = stop => {
                self.stop.cancel();
                work.await?;
            }
            done = &mut work => done?,
        }

        Ok(self.report.lock().clone())
    }

    fn check(&self) -> Result<()> {
        let range = Duration::from_millis(1)..=Duration::from_secs(30 * 86_400);
        for (setting, given) in [
            ("lease", self.lease),
            ("poll_interval", self.poll_interval),
            ("remember_for", self.remember_for),
        ] {
            if !range.contains(&given) {
                let given = format!("{given:?}");
                let allowed = "1 ms to 30 days";
                return Err(Error::InvalidSetting {
                    setting,
                    given,
                    allowed,
                });
            }
        }

        for name in self.queues.iter().flatten() {
            QueueName::new(name)?;
        }
        self.transfer().map(drop)
    }

    fn transfer(&self) -> Result<&dyn Transfer> {
        let transfer = self.source.driver().transfer();
        transfer.ok_or_else(|| self.source.unsupported("moving jobs to another backend"))
    }

    async fn selected(&self) -> Result<Vec<QueueName>> {
        match &self.queues {
            Some(names) => names.iter().map(QueueName::new).collect(),
            None => self.source.inspect()?.queues().await,
        }
    }

    /// Returns whether the source is known to have no other queues than these.
    async fn are_all(&self, queues: &[QueueName]) -> Result<bool> {
        match self.source.inspect()?.queues().await {
            Ok(all) => Ok(all.iter().all(|queue| queues.contains(queue))),
            // Listing may need a permission of its own.
            Err(
                error @ Error::Backend {
                    transient: false, ..
                },
            ) => {
                if self.source.state_store().is_some() {
                    tracing::warn!(%error, "failed to list the queues; state that they share stays");
                }
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn move_all(&self) -> Result<()> {
        self.compare_backends().await?;

        let queues = self.selected().await?;
        let is_whole = self.queues.is_none() || self.are_all(&queues).await?;
        let scope = Scope { queues, is_whole };

        self.locked(ALL_STATE, || Box::pin(self.carry_state(&scope)))
            .await?;
        for queue in &scope.queues {
            self.locked(queue.as_str(), || Box::pin(self.move_queue(queue)))
                .await?;
        }

        // The timers start last, since a worker of the target would delete a record whose job has
        // not arrived. A crash before this leaves them postponed (`JOBS_ARRIVE` in `records.rs`)
        // until the move is repeated.
        self.start_timers().await
    }

    /// Moves the jobs and then the dead letters of a queue, and reports those that stay.
    async fn move_queue(&self, queue: &QueueName) -> Result<()> {
        let inspect = self.source.inspect()?;
        let before = inspect.stats(queue).await?;

        let mut removed = 0;
        let mut jobs = loop {
            let pass = self.pass(queue, Mode::Backlog).await?;
            removed += pass.removed;
            // Producers must not keep the move from ending.
            if pass.removed == 0 || removed > MAX_BACKLOG_FACTOR * (before.ready + before.scheduled)
            {
                break pass.left;
            }
        };

        let mut dead = self.move_dead_letters(queue).await?;
        if !self.stop.is_cancelled() {
            let after = inspect.stats(queue).await?;
            jobs.add_rest(
                after.ready + after.scheduled + after.running,
                "running, hidden, just enqueued, or behind a job that stays",
            );
            dead.add_rest(after.dead, "hidden, or just dead-lettered");
        }

        self.set_left(queue, jobs, dead);
        Ok(())
    }

    fn set_left(&self, queue: &QueueName, jobs: Reasons, dead: Reasons) {
        let left = &mut self.report.lock().left;
        left.retain(|left| left.queue != *queue);
        left.extend(jobs.into_left(queue, false));
        left.extend(dead.into_left(queue, true));
    }

    /// Changes the report, and calls `on_progress` while the report is locked.
    fn count(&self, change: impl FnOnce(&mut MoveReport)) {
        let mut report = self.report.lock();
        change(&mut report);
        (self.on_progress)(&report);
    }

    /// Sleeps, at most until the mover is stopped.
    async fn sleep(&self, time: Duration) {
        self.stop
            .run_until_cancelled(tokio::time::sleep(time))
            .await;
    }
}

/// The purpose of a pass. It affects the unique key that a job gets in the target (`prepare.rs`).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// A single move, by `run`. It reports the jobs that stay for an open transaction.
    Backlog,
    /// Continuous forwarding, by `forward_until`. No job starts in the source.
    Outbox,
}

impl fmt::Debug for Mover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mover")
            .field("source", self.source.driver())
            .field("target", self.target.driver())
            .field("queues", &self.queues)
            .finish_non_exhaustive()
    }
}
