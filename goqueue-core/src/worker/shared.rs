//! The state that all tasks of a worker share.

use std::{
    fmt, mem,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Mode, QueueSlots, Report, RunningSet, Slots,
    dormancy::Dormancy,
    hooks::Hooks,
    in_place,
    lease::blockers::Blockers,
    monitor::{health::HealthCell, stats::StatsCell},
    outage::Outage,
    poll::Poll,
    run,
    settings::Settings,
    settle,
    signal::second_signal,
};
use crate::{
    context::{JobContext, RunningJob, Slot},
    driver::Driver,
    job::QueueName,
    queue::Queue,
    registry::{Pattern, Registry, endpoint::EndpointInfo},
};

/// What all stages of a worker need, and all that its features see of it. It has no field of any
/// feature.
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    /// `queue` with a longer deadline, for the calls that the worker makes by itself.
    pub(crate) patient: Queue,
    /// The handle that jobs get, whose successors a full backend still takes.
    pub(super) for_jobs: Queue,
    pub(crate) settings: Settings,
    /// Set when the worker starts.
    pub(super) mode: OnceLock<Mode>,
    pub(crate) running: RunningSet,
    pub(super) blockers: Blockers,
    pub(crate) slots: Slots,
    pub(super) queue_slots: QueueSlots,
    /// Notified when a job that is reserved already waits for a slot.
    pub(super) slot_wanted: Notify,
    /// The slots for runs whose jobs stay in their queues.
    pub(super) in_place: Slots,
    /// Notified when the worker should store its report ahead of schedule.
    pub(crate) has_news: Notify,
    /// Work for single jobs, which a stopping worker waits for.
    pub(crate) tasks: TaskTracker,
    /// Runs that only wait for their blocking work, which no grace period limits.
    pub(crate) threads: TaskTracker,
    /// Stops reserving jobs. A child of `abort`, so that aborting also stops.
    pub(crate) stop: CancellationToken,
    pub(super) hooks: Hooks,
    pub(super) run: run::Stage,
    pub(super) settle: settle::Stage,
    pub(super) poll: Poll,
    pub(super) outage: Outage,
    pub(super) dormancy: Dormancy,
    pub(super) stats: StatsCell,
    pub(crate) health: HealthCell,
    /// When the watch of the leases has to wake next. `None` until the worker runs.
    pub(super) next_beat: Mutex<Option<Instant>>,
    /// How many features want to see plain jobs.
    pub(super) attention: Arc<AtomicUsize>,
    /// Ends the reservation in progress. A child of `stop`.
    claim: Mutex<CancellationToken>,
    /// Drops all handlers and releases their jobs.
    pub(super) abort: CancellationToken,
    /// Cancelled when a stopping worker has settled its last job.
    pub(super) settled: CancellationToken,
    /// Cancelled when all tasks of the worker have ended.
    pub(super) ended: CancellationToken,
}

impl Shared {
    pub(crate) fn registry(&self) -> &Registry {
        self.run.registry()
    }

    pub(super) fn new(
        queue: Queue,
        settings: Settings,
        hooks: Hooks,
        run: run::Stage,
        settle: settle::Stage,
    ) -> Self {
        let abort = CancellationToken::new();
        let stop = abort.child_token();

        let attentive = hooks
            .before_any_run
            .iter()
            .filter(|hook| hook.sees_plain_jobs());
        let attention = Arc::new(AtomicUsize::new(attentive.count()));

        Self {
            patient: queue.patient(),
            for_jobs: queue.for_jobs(),
            mode: OnceLock::new(),
            queue,
            running: RunningSet::new(settings.lease),
            blockers: Blockers::default(),
            slots: Slots::of(&settings),
            queue_slots: QueueSlots::new(&settings),
            in_place: Slots::new(in_place::AT_ONCE),
            has_news: Notify::new(),
            slot_wanted: Notify::new(),
            settings,
            tasks: TaskTracker::new(),
            threads: TaskTracker::new(),
            hooks,
            run,
            settle,
            poll: Poll::default(),
            outage: Outage::default(),
            dormancy: Dormancy::new(),
            stats: StatsCell::new(),
            health: HealthCell::new(),
            next_beat: Mutex::default(),
            attention,
            claim: Mutex::new(stop.child_token()),
            stop,
            abort,
            settled: CancellationToken::new(),
            ended: CancellationToken::new(),
        }
    }

    /// Returns the worker that runs a job, unless it is gone.
    pub(crate) fn of(job: &JobContext) -> Option<Arc<Self>> {
        job.state::<Weak<Self>>().ok()?.upgrade()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.mode.get() == Some(&Mode::Drain)
    }

    pub(crate) fn driver(&self) -> &dyn Driver {
        &**self.queue.driver()
    }

    pub(super) fn endpoints(&self) -> Vec<EndpointInfo> {
        let patterns = self.run.registry().patterns().iter();
        Vec::from_iter(patterns.filter_map(Pattern::endpoint))
    }

    /// Returns whether jobs of a queue may start now.
    pub(crate) fn serves(&self, queue: &QueueName) -> bool {
        self.hooks
            .before_claim
            .iter()
            .all(|hook| hook.serves(queue))
    }

    /// Returns whether a job that was admitted may still start, after it has waited in this worker.
    pub(crate) fn may_still_start(&self, job: &JobContext) -> bool {
        let running = job.running();
        self.serves(&running.lease().queue)
            && !running.attachments.iter().any(|value| value.is_held())
            && !(self.hooks.before_any_run.iter()).any(|hook| hook.holds_back(job))
    }

    /// Ends a waiting reservation, because the next one would ask for other jobs.
    pub(crate) fn interrupt_claim(&self) {
        mem::replace(&mut *self.claim.lock(), self.stop.child_token()).cancel();
    }

    /// Waits for a slot for a job that has freed its own.
    pub(crate) async fn take_slot(&self, job: &RunningJob) {
        let (slot, of_queue) = self.take_slots_for(&job.lease().queue).await;
        job.occupy(slot);
        if let Some(slot) = of_queue {
            job.occupy_in_queue(slot);
        }
    }

    /// Waits for a slot of the worker, and for one of the queue if that has a concurrency of its
    /// own.
    pub(super) async fn take_slots_for(&self, queue: &QueueName) -> (Slot, Option<Slot>) {
        let of_queue = self.ask_for_slot(self.queue_slots.take_one(queue)).await;
        (
            self.ask_for_slot(self.slots.take_one(queue)).await,
            of_queue,
        )
    }

    /// Awaits a slot. If none is free, it also ends the current or the next reservation, which
    /// holds all free slots while it waits for jobs. Slots are given out in the order of the
    /// requests, so later reservations cannot take this one.
    async fn ask_for_slot<T>(&self, take: impl Future<Output = T>) -> T {
        let ask = async {
            self.slot_wanted.notify_one();
            std::future::pending().await
        };

        tokio::select! {
            biased;
            // If the task had used up tokio's cooperative budget, the first poll would not queue
            // the request.
            slot = tokio::task::unconstrained(take) => slot,
            never = ask => never,
        }
    }

    /// Returns a token that is cancelled when the worker stops, or by the next `interrupt_claim`.
    pub(super) fn claim_token(&self) -> CancellationToken {
        self.claim.lock().clone()
    }

    /// Returns whether a feature holds something for a job, or wants to see all jobs.
    pub(super) fn is_attended(&self, job: &RunningJob) -> bool {
        !job.attachments.is_empty() || self.attention.load(Ordering::Acquire) > 0
    }

    /// Waits until a stopping worker has settled its last job.
    pub(crate) async fn settled(&self) {
        self.settled.cancelled().await;
    }

    /// Runs `work`, but only until a stopping worker has settled its last job.
    pub(crate) async fn until_settled(&self, work: impl Future) {
        self.settled.run_until_cancelled(work).await;
    }

    /// Makes a last write that an aborted worker leaves out.
    pub(crate) async fn unless_aborted(&self, write: impl Future) {
        tokio::select! {
            biased;
            () = self.aborted() => {}
            _ = write => {}
        }
    }

    /// Waits until the worker is aborted. A second signal aborts only while the worker is stopping.
    pub(super) async fn aborted(&self) {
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
    pub(super) fn announce(&self) {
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
            concurrency = self.slots.size(),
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
            .field("jobs", &self.run.job_names())
            .finish_non_exhaustive()
    }
}
