//! The builder of a worker, and its options.

mod layers;
mod unused;
mod validate;

use std::{fmt, sync::Arc, time::Duration};

use super::{
    Shared, Worker,
    hooks::Hooks,
    run,
    settings::{Settings, TestMode},
    settle::{self, OnComplete},
};
use crate::{
    context::{JobContext, StateMap},
    dead_letter::{DeadLetterMode, DeadLetters},
    job::{Handler, Job},
    middleware::JobService,
    queue::Queue,
    registry::{Handled, HandlerResult, Pattern, RawHandler, Registration, Registry},
    retry::RetryPolicy,
    telemetry::JobMetrics,
};

pub use layers::LayerRole;
pub(super) use validate::check_concurrency;

/// A builder for a [`Worker`]. Starts with the configuration of the queue; each setter overrides
/// it.
///
/// ```
/// # use goqueue_core::{Queue, Worker};
/// # async fn example(queue: Queue) -> Result<(), goqueue_core::BoxError> {
/// // While both queues have jobs, three of four are from `mail`.
/// let worker = Worker::builder(&queue).queue("mail", 3).queue("reports", 1).build()?;
/// # Ok(()) }
/// ```
///
/// Without any setter, the worker runs all job types of the program that derive `Job`, and serves
/// their queues. End with [`build`](Self::build).
///
/// # What it runs
///
/// - Give handlers a database pool or another value: [`state`](Self::state).
/// - Use a function as the handler, for example for a type from another crate:
///   [`handle`](Self::handle) and [`handle_with_output`](Self::handle_with_output).
/// - Add a type that is generic or not derived: [`register`](Self::register). Leave out all others:
///   [`only_registered`](Self::only_registered).
/// - Run jobs by name, without a Rust type: [`register_raw`](Self::register_raw).
/// - Enqueue a job at regular times: [`schedule`](Self::schedule).
///
/// # How much it runs
///
/// - Jobs at once in this worker: [`concurrency`](Self::concurrency), and
///   [`queue_concurrency`](Self::queue_concurrency) for one queue. For a limit over all workers,
///   see [`limit`](crate::limit).
/// - The queues and their weights: [`queue`](Self::queue). Always prefer the heavier queue:
///   [`strict`](Self::strict).
/// - Always prefer the higher priority within a queue:
///   [`strict_priorities`](Self::strict_priorities).
///
/// # Failures and stops
///
/// - Defaults for job types that set none: [`timeout`](Self::timeout) and [`retry`](Self::retry).
/// - How long running jobs may go on at a shutdown: [`shutdown_grace`](Self::shutdown_grace).
/// - How soon the jobs of a killed worker run again: [`lease`](Self::lease).
/// - Where jobs go that have failed for good: [`dead_letters`](Self::dead_letters).
///
/// # Watching it
///
/// - Wrap each run in middleware, for logs, traces or metrics: [`layer`](Self::layer).
/// - Be called after each run: [`on_job_complete`](Self::on_job_complete).
#[must_use = "call `build` to create the worker"]
pub struct WorkerBuilder {
    pub(crate) queue: Queue,
    pub(crate) settings: Settings,
    named_queues: Vec<(String, u32)>,
    queue_concurrency: Vec<(String, usize)>,
    explicit: Vec<Handled>,
    patterns: Vec<Pattern>,
    discover: bool,
    layers: Vec<layers::AddedLayer>,
    pub(crate) state: StateMap,
    sink: Option<Arc<dyn DeadLetters>>,
    on_complete: Vec<OnComplete>,
    /// The options of features. Each feature stores its options under its own type.
    pub(crate) options: StateMap,
}

impl WorkerBuilder {
    pub(super) fn new(queue: Queue) -> Self {
        let config = queue.config();
        let worker = &config.worker;
        let settings = Settings {
            concurrency: worker.concurrency,
            queue_concurrency: worker.queue_concurrency.clone(),
            prefetch: worker.prefetch,
            reserve_ahead: worker.reserve_ahead,
            queues: worker
                .queues
                .iter()
                .map(|(name, weight)| (name.clone(), *weight))
                .collect(),
            strict: worker.strict,
            strict_priorities: worker.strict_priorities,
            lease: worker.lease,
            shutdown_grace: worker.shutdown_grace,
            timeout: worker.timeout,
            max_lost_workers: worker.max_lost_workers,
            unknown_job_timeout: worker.unknown_job_timeout,
            retry: config.retry,
            dead_letter: config.dead_letter.mode,
            times_runs: false,
            test_mode: TestMode::Off,
            has_test_clock: queue.driver().test_time().is_some(),
        };

        Self {
            queue,
            settings,
            named_queues: Vec::new(),
            queue_concurrency: Vec::new(),
            explicit: Vec::new(),
            patterns: Vec::new(),
            discover: true,
            layers: Vec::new(),
            state: StateMap::default(),
            sink: None,
            on_complete: Vec::new(),
            options: StateMap::default(),
        }
    }

    /// Sets the maximum number of jobs running at once.
    ///
    /// With 1, the jobs of one producer start in order, as long as no call fails and no worker is
    /// lost.
    ///
    /// With several queues, the worker keeps its last slots for the queues that have no running job: one
    /// for each, and at most an eighth of all. So the jobs of one queue cannot stop the others.
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.settings.concurrency = jobs;
        self
    }

    /// Sets the maximum number of jobs of one queue that this worker runs at once: 1 to 100,000.
    /// They also count towards [`concurrency`](Self::concurrency). Further jobs stay in the queue
    /// for other workers, and nothing is written to the backend. A call of a bulk handler counts as
    /// one job.
    ///
    /// This does not add the queue to [those that the worker serves](Self::queue). For a maximum
    /// over all workers, use a [`Limit`](crate::limit::Limit).
    ///
    /// ```
    /// # fn example(queue: &goqueue_core::Queue) {
    /// // At most 2 videos, which leaves at least 30 slots to the other queues.
    /// let worker = goqueue_core::Worker::builder(queue).concurrency(32).queue_concurrency("video", 2);
    /// # }
    /// ```
    pub fn queue_concurrency(mut self, queue: impl Into<String>, jobs: usize) -> Self {
        self.queue_concurrency.push((queue.into(), jobs));
        self
    }

    /// Sets whether the worker reserves jobs shortly before it has slots for them; true by default.
    /// In a backlog of jobs that take less than a second on average, this keeps the slots busy
    /// while the worker waits for the backend. A new urgent job then waits for about four more
    /// calls to the backend.
    ///
    /// The jobs ahead are leased. So they show as running, and count towards the concurrency of
    /// their group. If no slot becomes free in the expected time, or the worker stops, they return
    /// to the front of their queue. A crash costs them no attempt, but counts towards their
    /// `max_lost_workers`.
    ///
    /// A worker takes at most 1,500 jobs ahead, and about 2 MB of them. It asks for more bytes only
    /// to fill its free slots.
    ///
    /// A worker reserves nothing ahead on SQS, with one slot, with a `max_lost_workers` below 3, or
    /// while it serves a queue with a limit.
    pub fn reserve_ahead(mut self, is_on: bool) -> Self {
        self.settings.reserve_ahead = is_on;
        self
    }

    /// Sets how many jobs the worker may [reserve ahead](Self::reserve_ahead), and has it reserve
    /// for at least the next 100 ms. With 0, the default, the worker chooses the number. It also
    /// applies if `reserve_ahead` is off.
    ///
    /// Most programs do not need this, since the worker already reserves ahead when that helps.
    ///
    /// A job that gets no slot within a second is released, so backends that count this as an
    /// attempt (SQS FIFO queues) do not support it. It has no effect with one slot, or if
    /// `max_lost_workers` is 1.
    pub fn prefetch(mut self, jobs: u16) -> Self {
        self.settings.prefetch = jobs;
        self
    }

    /// Adds a queue to serve, with a weight of 1 to 1000. The first call replaces the queues of the
    /// configuration. Without any queues, a worker serves those of its job types and `default`.
    ///
    /// Queues with a backlog start jobs in proportion to their weights, also while other queues are
    /// empty or paused.
    pub fn queue(mut self, name: impl Into<String>, weight: u32) -> Self {
        self.named_queues.push((name.into(), weight));
        self
    }

    /// Serves a queue only while all queues of higher weight are empty. Queues of equal weight are
    /// served in the order they were added. If no slot comes free for 100 ms, a queue without a
    /// running job still gets one that is [kept](Self::concurrency) for it.
    pub fn strict(mut self) -> Self {
        self.settings.strict = true;
        self
    }

    /// Serves a [`Priority`](crate::Priority) only while the higher ones of its queue have no ready
    /// job, instead of 16 : 4 : 1. Costs a further call for each claim. Also applies to other
    /// workers of the same [`Queue`] that serve these queues.
    pub fn strict_priorities(mut self) -> Self {
        self.settings.strict_priorities = true;
        self
    }

    /// Sets how long a job stays reserved if its worker dies. While the worker is alive, it extends
    /// the lease before half of it has passed.
    #[doc(alias("visibility_timeout", "lockDuration"))]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease;
        self
    }

    /// Sets how long running jobs may continue after the shutdown signal.
    #[doc(alias("shutdown_grace_period"))]
    pub fn shutdown_grace(mut self, grace: Duration) -> Self {
        self.settings.shutdown_grace = grace;
        self
    }

    /// Sets the timeout of the jobs that have none of their own. `Duration::MAX` means no limit.
    ///
    /// Without any timeout, a run is stopped and retried after 30 minutes without progress, a step or a
    /// wait. That time doubles with each attempt, up to a day.
    #[doc(alias("time_limit"))]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = Some(timeout);
        self
    }

    /// Sets how many workers may be lost with a job before it is dead-lettered: killed, crashed, or
    /// disconnected from the backend for longer than a lease. They do not count as failed attempts.
    /// With a limit above 1, a job only becomes a dead letter if it was alone in a lost worker.
    ///
    /// With the default of 3:
    ///
    /// | the job has lost | what happens |
    /// | --- | --- |
    /// | one worker | It runs again like any other job. |
    /// | two workers | It is a *suspect*, and each worker runs one suspect at a time. The worker waits up to 6 s for its other jobs to end, and then runs the suspect alone for up to 5 s. After that, it starts other jobs beside it. If the suspect has run for a minute and another one waits, it is *cleared*: its losses so far no longer count, and the next one starts. That happens once for each job. |
    /// | three or more, one of them while it ran alone | It becomes a dead letter with the reason `worker_lost`. |
    /// | three or more, none of them while it ran alone | The worker releases its cleared jobs, and waits up to 20 s for the others. It runs the suspect alone for 30 to 60 s, and starts other jobs for 10 s. That repeats until the job ends. |
    ///
    /// So a job that takes long to crash, or that has long jobs beside it, loses a few more workers
    /// than the limit. Once it has lost more than the limit, the worker stops and releases the jobs
    /// that outlast those 20 s. A worker that is killed while its shutdown waits for a job's
    /// [blocking work](crate::JobContext::blocking) does not count for that job.
    ///
    /// With a limit of 1, no job runs again after a lost worker, whatever the cause was.
    ///
    /// A [drain](Worker::drain) takes no other job until the suspect has ended. Neither does a
    /// worker on a backend where a release spends an attempt, such as a FIFO queue of SQS without
    /// `state.url`.
    ///
    /// Use one worker per process if jobs may crash it. If several share a Tokio runtime, only one
    /// of them runs a suspect at a time, but the others go on with their ordinary jobs.
    ///
    /// SQS cannot distinguish lost workers from failures, so there they spend attempts. A job that
    /// loses its worker in its last attempt repeats it as a suspect, unless this limit is 1.
    #[doc(alias("maxStalledCount"))]
    pub fn max_lost_workers(mut self, workers: u32) -> Self {
        self.settings.max_lost_workers = workers;
        self
    }

    /// Sets how long a job without a handler in this worker waits for another worker before it is
    /// dead-lettered. The time starts when the job was enqueued or when this worker first saw its
    /// name, whichever is later. So it starts over after a restart.
    ///
    /// Until then, the worker puts the job back: for a second at first, and for up to a minute
    /// later on. It warns once a minute for each name. While [another worker](Queue::fleet) of
    /// the queue has the handler, the job is put back for only a second, or longer in a backlog,
    /// and this time does not count. If that worker is built on the same [`Queue`], it gets the job
    /// directly.
    ///
    /// A job whose payload its type cannot deserialize waits for the same time, since a newer
    /// worker may be able to. In a [drain](Worker::drain), it becomes a dead letter at once.
    pub fn unknown_job_timeout(mut self, timeout: Duration) -> Self {
        self.settings.unknown_job_timeout = timeout;
        self
    }

    /// Sets the default retry policy, instead of the table `[retry]`. A policy on the call or on
    /// the job type comes first. If the policy sets no number of attempts, `retry.max_attempts`
    /// still applies.
    #[doc(alias("backoff", "sidekiq_retry_in"))]
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        let attempts = policy.attempts().or(self.settings.retry.attempts());
        self.settings.retry = attempts.map_or(policy, |attempts| policy.max_attempts(attempts));
        self
    }

    /// Adds a value that all handlers can access by its type with
    /// [`JobContext::state`](crate::JobContext::state). A second value of the same type replaces
    /// the first. The type has to match exactly: a handler gets an `Arc<App>` with
    /// `cx.state::<Arc<App>>()`.
    pub fn state<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.state.insert(value);
        self
    }

    /// Sets a sink for dead letters, in place of the driver's own. The backend keeps a letter that the
    /// sink has not taken after three tries or 10 seconds.
    #[doc(alias("sidekiq_retries_exhausted", "death_handlers"))]
    pub fn dead_letters(mut self, sink: impl DeadLetters) -> Self {
        self.sink = Some(Arc::new(sink));
        self
    }

    /// Sets whether dead letters are stored or discarded.
    pub fn dead_letter_mode(mut self, mode: DeadLetterMode) -> Self {
        self.settings.dead_letter = mode;
        self
    }

    /// Adds a callback that is called for every run after it was settled. It runs in the task that
    /// settles jobs, so it should be fast and must not block.
    pub fn on_job_complete(
        mut self,
        callback: impl Fn(&JobMetrics) + Send + Sync + 'static,
    ) -> Self {
        self.on_complete.push(Arc::new(callback));
        self
    }

    /// Registers a job type. Needed for types that are not derived, or derived with `register =
    /// false`.
    pub fn register<T: Handler>(mut self) -> Self {
        self.explicit.push(Registration::of::<T>().into());
        self
    }

    /// Runs the jobs of a type with a function, which may be in another crate than the type. The
    /// worker serves the type's queue, and applies its options and its schedule. Derive the type
    /// with `register = false`; if it has a [`Handler`], the function takes its place.
    ///
    /// Each run calls a clone of the function, so an `async move` block can use what a `move`
    /// closure has captured.
    ///
    /// ```
    /// # use std::sync::Arc;
    /// # use goqueue_core::{Job, JobResult, Queue, Worker};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Greet { name: String }
    /// # impl Job for Greet { const NAME: &'static str = "greet"; }
    /// # fn example(queue: Queue, greeting: Arc<str>) {
    /// let worker = Worker::builder(&queue).handle(move |job: Greet, cx| async move {
    ///     println!("{greeting}, {} (attempt {})", job.name, cx.attempt());
    ///     JobResult::Ok(()) // or `anyhow::Ok(())`
    /// });
    /// # }
    /// ```
    pub fn handle<T: Job, F>(
        self,
        function: impl FnOnce(T, JobContext) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: HandlerResult> + Send,
    {
        if T::DERIVES_OUTPUT {
            return self.with_handler(Handled::by(move |job: T, cx: JobContext| async move {
                function(job, cx.clone()).await.into_job_result()?;
                cx.require_output()
            }));
        }

        self.with_handler(Handled::by(function))
    }

    pub(crate) fn with_handler(mut self, handler: Handled) -> Self {
        self.explicit.push(handler);
        self
    }

    /// Adds a handler for the jobs whose name matches `pattern`: a whole name, or its start and
    /// `*`, such as `ocr.*`. A job type comes before all patterns, and a longer pattern before a
    /// shorter one. The [history](Queue::history) counts these jobs under their pattern.
    ///
    /// A pattern has no queue, so name the [queues](Self::queue) to serve. For a job with a type,
    /// use [`handle`](Self::handle).
    pub fn register_raw(mut self, pattern: impl Into<String>, handler: impl RawHandler) -> Self {
        let text = pattern.into();
        let handler = Arc::new(handler);
        self.patterns.push(Pattern { text, handler });
        self
    }

    /// Handles only the types passed to [`register`](WorkerBuilder::register) and
    /// [`handle`](WorkerBuilder::handle), not the derived ones.
    pub fn only_registered(mut self) -> Self {
        self.discover = false;
        self
    }

    pub(crate) fn assemble(
        &self,
        registry: Arc<Registry>,
        service: JobService,
        hooks: Hooks,
    ) -> Worker {
        let mut settings = self.settings.clone();
        settings.reserve_ahead &= super::fetch::plan::is_harmless(&self.queue, &settings);

        let (settle, receivers) = settle::Stage::new(
            &settings,
            &hooks,
            self.sink.clone(),
            self.on_complete.clone(),
        );
        let shared = Arc::new_cyclic(|worker| {
            let mut state = self.state.clone();
            state.insert_unlisted(worker.clone());
            let run = run::Stage::new(service, registry, state);
            Shared::new(self.queue.clone(), settings, hooks, run, settle)
        });

        Worker {
            end: shared.ended.clone().drop_guard(),
            shared,
            receivers,
        }
    }
}

impl fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerBuilder")
            .field("settings", &self.settings)
            .field("queues", &self.named_queues)
            .field("layers", &self.layers.len())
            .finish_non_exhaustive()
    }
}
