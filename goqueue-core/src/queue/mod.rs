//! Enqueueing jobs: now or later, one or many.
//!
//! A [`Queue`] is your connection to the backend. Connect once, and clone it wherever you enqueue.
//! [`Queue::enqueue`] returns an [`Enqueue`], which takes options and stores the job when you await
//! it.
//!
//! ```
//! # use {goqueue_core::{Config, Job, Queue, Result}, std::time::Duration};
//! # async fn example(welcome: impl Job, reminder: impl Job, invoices: Vec<impl Job>) -> Result<()> {
//! let queue = Queue::connect(&Config::load()?).await?;
//! queue.enqueue(welcome).header("tenant", "acme").await?;
//! queue.enqueue(reminder).delay(Duration::from_secs(3600)).await?;
//! queue.enqueue_all(invoices).await?;
//! # Ok(()) }
//! ```
//!
//! Guides: `docs/src/getting-started.md`, and `docs/src/keys.md` for unique and ordering keys.

mod attributes;
mod background;
mod bulk;
mod codec;
mod connect;
mod each;
mod encryption;
mod enqueue;
mod expiry;
mod finished;
mod follow_up;
mod form;
mod former_keys;
mod full;
mod health;
mod hook;
pub(crate) mod hurry;
mod lookup;
mod members;
mod moves;
mod payload;
mod push;
mod request;
mod routing;
mod scope;
mod store;
mod successors;
mod template;
mod watch;

use std::{sync::Arc, time::SystemTime};

use crate::{
    codec::Codecs,
    config::Config,
    driver::{Capabilities, Driver, StateStore},
    error::{Error, Result},
    job::Job,
    store::{Combiners, within},
    system,
};

pub use crate::{error::bulk::BulkError, job::enqueued::Enqueued};
pub use bulk::EnqueueAll;
pub use connect::keep_config;
pub(crate) use encryption::ENCRYPTED;
pub use enqueue::Enqueue;
pub(crate) use enqueue::setters;
pub(crate) use expiry::{EXPIRES_AT, RELATIVE, postpone_expiry};
pub(crate) use follow_up::DIED_IN;
pub(crate) use form::Form;
pub(crate) use former_keys::former_keys;
pub use health::QueueHealth;
pub use hook::{EnqueueHook, EnqueuedJob, HookFn, IncomingJob, hook_fn};
pub(crate) use lookup::{Whereabouts, poll_after};
pub use members::IntoEnqueue;
pub(crate) use moves::TARGETS;
pub use payload::RawPayload;
pub use scope::on_behalf_of_job;
pub(crate) use scope::{JobScope, WaitForJob};
pub use watch::Updates;

use hook::Hooks;
pub(crate) use push::{Duplicate, KeyHolders, PushHooks, answer, push};
pub(crate) use request::{Due, Overrides, Prepared};
pub(crate) use watch::Watched;

/// A handle to a backend, with which a program enqueues jobs, finds them and changes them.
///
/// One handle serves all queues and job types of its backend. Connect once and clone the handle;
/// the clones share its connections. To run the jobs, build a [`Worker`](crate::Worker) from it.
///
/// ```
/// # use goqueue_core::{Config, Job, Queue};
/// # async fn example(job: impl Job) -> Result<(), goqueue_core::BoxError> {
/// let queue = Queue::connect(&Config::load()?).await?;
/// let id = queue.enqueue(job).max_attempts(5).await?.id();
/// # Ok(()) }
/// ```
///
/// # Connecting
///
/// - Connect with the settings from `goqueue.toml` and the environment: [`connect`](Self::connect).
/// - Use a driver that you have built, for example on your own pool: [`new`](Self::new).
/// - See or change each job that is enqueued: [`with_hook`](Self::with_hook). Encrypt or compress
///   payloads: [`with_codec`](Self::with_codec).
/// - Check the backend for a readiness probe: [`health`](Self::health). Disconnect:
///   [`close`](Self::close).
///
/// # Enqueueing
///
/// - One job, now or later: [`enqueue`](Self::enqueue). Its builder, [`Enqueue`], has the delay,
///   the keys that drop duplicates or keep an order, the priority and the tags.
/// - Many jobs with few calls, also of mixed types: [`enqueue_all`](Self::enqueue_all).
/// - A job that commits with your SQL transaction:
///   [`enqueue_in`](Self::enqueue_in).
/// - A job whose Rust type you do not have: [`enqueue_raw`](Self::enqueue_raw) and
///   [`enqueue_all_raw`](Self::enqueue_all_raw).
/// - Many jobs, with a callback at their end: [`batch`](Self::batch).
/// - Jobs that wait for each other and pass on their outputs: [`workflow`](Self::workflow).
/// - A job at regular times, decided at run time: [`set_schedule`](Self::set_schedule). For a fixed
///   schedule, write `#[job(cron = "…")]` on the type.
///
/// # Following and changing jobs
///
/// - The status, progress and result of one job, or its cancellation: [`job`](Self::job).
/// - List, count, cancel, retry or move many jobs, dead letters included: [`jobs`](Self::jobs).
/// - Why a job has not started: [`why_waiting`](Self::why_waiting).
/// - Jobs that have ended: [`finished`](Self::finished) and [`attempts_of`](Self::attempts_of). Run
///   one again: [`enqueue_again`](Self::enqueue_again).
/// - Cancel all jobs of one type with a single write: [`cancel_named`](Self::cancel_named).
/// - Delete all data with a tag, such as that of one user: [`erase`](Self::erase).
/// - A batch or a workflow that was enqueued earlier: [`batch_by_id`](Self::batch_by_id),
///   [`batch_by_key`](Self::batch_by_key), [`workflow_by_id`](Self::workflow_by_id) and
///   [`workflow_by_key`](Self::workflow_by_key). List them: [`batches`](Self::batches) and
///   [`workflows`](Self::workflows).
///
/// # Jobs with steps and waits
///
/// - Wake all jobs that wait for an event: [`signal`](Self::signal).
/// - Give one of several messages to a job that receives them in order: [`send`](Self::send).
/// - See the steps of a job: [`steps`](Self::steps). Retry a dead letter from one of them:
///   [`retry_from`](Self::retry_from).
///
/// # Controlling what runs
///
/// - Stop starting the jobs of a queue: [`pause`](Self::pause) and [`resume`](Self::resume).
/// - Do the same for one group, such as a tenant: [`hold_group`](Self::hold_group) and
///   [`resume_group`](Self::resume_group).
/// - Limit the concurrency, the rate or the units over all workers: [`set_limit`](Self::set_limit),
///   [`limits`](Self::limits) and [`hold_limit`](Self::hold_limit).
/// - Manage schedules: [`schedules`](Self::schedules), [`run_schedule`](Self::run_schedule),
///   [`pause_schedule`](Self::pause_schedule) and [`delete_schedule`](Self::delete_schedule).
/// - Empty a queue, or delete dead letters: [`inspect`](Self::inspect).
///
/// # Monitoring
///
/// - How many jobs could start now, for example to scale workers: [`backlog`](Self::backlog) and
///   [`groups`](Self::groups).
/// - What has run and how long it took: [`history`](Self::history).
/// - The workers, and what they are running: [`fleet`](Self::fleet).
/// - Schedules that have missed a time: [`late_schedules`](Self::late_schedules).
/// - Which encryption keys are still in use: [`key_usage`](Self::key_usage). Turn encryption off:
///   [`stop_requiring_encryption`](Self::stop_requiring_encryption).
///
/// The other methods are variants of these, or serve layers, drivers and tools.
#[derive(Clone, Debug)]
#[doc(alias("client", "producer", "broker"))]
pub struct Queue(pub(crate) Arc<Inner>);

#[derive(Clone, Debug)]
pub(crate) struct Inner {
    pub(crate) driver: Arc<dyn Driver>,
    /// The backend with the state store, if it is another one.
    state: Option<Arc<dyn Driver>>,
    finished: Arc<finished::FinishedBackend>,
    config: Config,
    hooks: Hooks,
    pub(crate) codecs: Codecs,
    combiners: Arc<Combiners>,
    pub(crate) fires_schedules: bool,
    /// Whether handlers get this handle, so that a full backend takes its jobs.
    is_for_jobs: bool,
}

impl Queue {
    /// Returns a handle to the same backend with another configuration. Its encryption keys are
    /// added to the [codecs](Self::with_codec) of this handle.
    ///
    /// The handle keeps its connections, so it does not apply `driver`, `state.url`,
    /// `finished.url`, `dead_letter.retention` and the driver's table. It logs a warning if they
    /// differ from those of this handle.
    #[must_use]
    pub fn with_config(&self, config: Config) -> Self {
        let keys = ["state.url", "finished.url", "dead_letter.retention"];
        config.warn_of_connection_settings(&self.0.config, self.capabilities().driver, &keys);

        self.changed(|inner| {
            inner.codecs = inner.codecs.with(&config.encryption.codecs);
            inner.config = config;
        })
    }

    /// Returns a handle to the same backend with an additional hook. The hook sees every job
    /// enqueued through this handle and its clones, including [`EnqueueAll`]. Existing handles are
    /// not affected. A worker built with the handle passes it to its handlers.
    #[doc(alias("client_middleware"))]
    #[must_use]
    pub fn with_hook(&self, hook: impl EnqueueHook) -> Self {
        self.changed(|inner| inner.hooks = inner.hooks.with(hook))
    }

    /// Returns a handle whose workers fire no schedules. For `TestQueue`; not part of the public
    /// API.
    #[doc(hidden)]
    #[must_use]
    pub fn without_schedules(&self) -> Self {
        self.changed(|inner| inner.fires_schedules = false)
    }

    /// Returns another handle to the same backend.
    fn changed(&self, change: impl FnOnce(&mut Inner)) -> Self {
        let mut inner = Inner::clone(&self.0);
        change(&mut inner);
        Self(Arc::new(inner))
    }

    /// Enqueues a job. Await the returned builder:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use goqueue_core::{Error, Job, Queue};
    /// # async fn example(queue: Queue, job: impl Job) -> Result<(), Error> {
    /// queue.enqueue(job).delay(Duration::from_secs(300)).unique_key("welcome-2").await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("perform_async", "perform_later", "apply_async", "insert", "add"))]
    #[must_use = "a job is enqueued when this is awaited"]
    pub fn enqueue<J: Job>(&self, job: J) -> Enqueue {
        Enqueue::typed(self.clone(), job)
    }

    /// Enqueues a job by name, for callers that do not have its type. The worker adds the attempts,
    /// the timeout and the retry policy of the type. Its queue and its keys have to be set here.
    ///
    /// ```
    /// # use goqueue_core::{Error, Queue};
    /// # async fn example(queue: Queue) -> Result<(), Error> {
    /// queue.enqueue_raw("mail.welcome", serde_json::json!({ "user_id": 1 })).queue("mail").await?;
    /// queue.enqueue_raw("mail.welcome", r#"{ "user_id": 2 }"#).queue("mail").await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("send_task"))]
    #[must_use = "a job is enqueued when this is awaited"]
    pub fn enqueue_raw(&self, name: impl Into<String>, json: impl Into<RawPayload>) -> Enqueue {
        Enqueue::raw(self.clone(), name.into(), json.into())
    }

    /// Enqueues any number of jobs, in chunks that fit the limits of the backend. See
    /// [`EnqueueAll`] for the result.
    ///
    /// To give a job options of its own, or to mix job types, pass `queue.enqueue(job)` in place of
    /// the job, without awaiting it. Only `replace` is refused.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use goqueue_core::{Error, Job, Queue};
    /// # async fn example(queue: Queue, welcome: impl Job, remind: impl Job) -> Result<(), Error> {
    /// let tomorrow = Duration::from_secs(86_400);
    /// queue.enqueue_all([queue.enqueue(welcome), queue.enqueue(remind).delay(tomorrow)]).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("perform_bulk", "push_bulk", "insert_all", "addBulk"))]
    #[must_use = "the jobs are enqueued when this is awaited"]
    pub fn enqueue_all<J: IntoEnqueue>(&self, jobs: impl IntoIterator<Item = J>) -> EnqueueAll {
        EnqueueAll::new(self.clone(), jobs)
    }

    /// Returns the capabilities of the backend.
    #[must_use]
    pub fn capabilities(&self) -> &Capabilities {
        self.0.driver.capabilities()
    }

    /// Returns the current time: that of the system, or that of the `TestQueue` which this queue
    /// belongs to. Deadlines and [`at`](Enqueue::at) go by this clock. Makes no call.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        self.0.driver.test_time().unwrap_or_else(system::now)
    }

    /// Returns `now` in milliseconds since the Unix epoch. Use it for every comparison with the
    /// time of an envelope.
    pub(crate) fn now_millis(&self) -> u64 {
        system::unix_millis(self.now())
    }

    /// Returns the driver.
    #[must_use]
    pub fn driver(&self) -> &Arc<dyn Driver> {
        &self.0.driver
    }

    /// Returns the store for state that processes share: that of the backend, or of the one
    /// configured as `state.url`.
    #[must_use]
    pub fn state_store(&self) -> Option<&dyn StateStore> {
        let lender = self.0.state.as_ref().unwrap_or(&self.0.driver);
        lender.state()
    }

    /// Returns the backend that is configured as `state.url`.
    pub(crate) fn state_lender(&self) -> Option<&dyn Driver> {
        self.0.state.as_deref()
    }

    /// Returns a handle to the same backend that keeps shared state in another one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_state(&self, driver: Arc<dyn Driver>) -> Self {
        self.0.driver.share_state_through(Arc::clone(&driver));
        self.changed(|inner| {
            inner.state = Some(driver);
            inner.combiners = Arc::default();
        })
    }

    /// Returns the configuration of this handle.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// Checks that the backend is reachable, with the enqueue timeout.
    ///
    /// For a readiness probe, prefer [`health`](Self::health), which also notices a full backend.
    ///
    /// # Errors
    /// The reason why the backend is unavailable.
    pub async fn ping(&self) -> Result<()> {
        self.within_deadline("ping", self.0.driver.ping()).await
    }

    /// Pings the backend and measures the latency, for readiness checks and dashboards. A backend
    /// that is too full for new jobs is not healthy. For the view of a worker, see
    /// [`WorkerHandle::health`](crate::WorkerHandle::health).
    pub async fn health(&self) -> QueueHealth {
        let asked = tokio::time::Instant::now();
        let (ping, room) = tokio::join!(self.ping(), self.check_room(&[]));
        let answer = ping.and(room);

        QueueHealth {
            driver: self.capabilities().driver,
            latency: asked.elapsed(),
            error: answer.err(),
        }
    }

    /// Rejects new calls on all handles of this backend and waits for those in flight.
    ///
    /// # Errors
    /// If the connection could not be closed cleanly.
    pub async fn close(&self) -> Result<()> {
        self.finish_calls().await;
        self.0.combiners.changes.close();

        let state = match &self.0.state {
            Some(state) => state.close().await,
            None => Ok(()),
        };
        let finished = self.0.finished.close().await;
        self.0.driver.close().await.and(state).and(finished)
    }

    fn hooks(&self) -> &Hooks {
        &self.0.hooks
    }

    pub(crate) fn unsupported(&self, capability: &'static str) -> Error {
        Error::Unsupported {
            driver: self.capabilities().driver,
            capability,
        }
    }

    pub(crate) async fn within_deadline<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let after = self.0.config.enqueue_timeout;
        within(&*self.0.driver, operation, after, call).await
    }
}
