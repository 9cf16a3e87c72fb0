//! The PostgreSQL driver: its capabilities, its shared state and its implementation of `Driver`.

use std::{
    collections::{BTreeSet, HashSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Config, JobId, Priority, QueueName, Result,
    driver::{
        BatchLimits, Capabilities, Claim, ClaimRequest, Clock, DelayLimits, Dispatcher, Driver,
        Finding, Inspect, InspectCapability, Lease, LeaseOutcome, Maintenance, NewJob, Polling,
        PushOutcome, Removal, Reserved, Routing, Settlement, StateStore, Transfer,
        UniqueCapability,
    },
    queue::keep_config,
};
use goqueue_sql::{ScanStarts, config_of_pool};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    backlogs::Backlogs,
    config::{self, PostgresConfig},
    connections::Connections,
    error::Fault,
    notifications,
    notifications::{Changes, Listener},
    ordering,
    position::ScanPosition,
    push,
    runner::Runner,
    servers::Servers,
};

/// The driver's name, URL scheme and Cargo feature.
pub(crate) const NAME: &str = "postgres";

/// The capabilities of the driver.
pub const CAPABILITIES: Capabilities = Capabilities {
    driver: NAME,
    durable: true,
    clock: Clock::Server,
    delay: DelayLimits {
        max: None,
        granularity: Duration::from_millis(1),
    },
    batch: BatchLimits {
        jobs: 1_000,
        bytes: 16 << 20,
        full_call: 1,
        // Further concurrent pushes are batched, so that they share a commit.
        single_pushes: 4,
    },
    max_payload: 8 << 20,
    ordering: true,
    unique: UniqueCapability::Exact,
    transactional_enqueue: true,
    direct_dispatch: true,
    release_without_attempt: true,
    lost_deliveries: true,
    stale_settle: true,
    inspect: InspectCapability::Full,
};

/// The PostgreSQL driver.
///
/// ```no_run
/// # async fn example() -> goqueue_core::Result<()> {
/// use goqueue_core::{Config, Queue};
/// use goqueue_postgres::PostgresDriver;
///
/// let config = Config::default().with_driver("postgres://user@localhost/shop");
/// let queue = Queue::new(PostgresDriver::connect(&config).await?);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct PostgresDriver(Arc<Inner>);

struct Inner {
    connections: Arc<Connections>,
    dispatcher: Arc<Dispatcher>,
    settings: PostgresConfig,
    retention: Duration,
    scan_starts: ScanStarts<ScanPosition>,
    /// The scan starts of the claims that ask for one priority.
    priority_starts: [ScanStarts<ScanPosition>; 3],
    /// The queues that are stored in `goqueue_queues`.
    known_queues: Mutex<HashSet<QueueName>>,
    changes: Arc<Changes>,
    backlogs: Backlogs,
    sender: Task,
    listener: Task,
    is_listening: Arc<AtomicBool>,
    /// `worker.idle_poll`, if it is longer than the poll interval.
    idle_poll: Option<Duration>,
    /// Where to listen for notifications and announcements.
    announcers: Option<Servers>,
    /// Ends the background tasks.
    closed: CancellationToken,
    _closed_on_drop: DropGuard,
}

/// A task that is started when it is first needed, and again if its runtime has ended.
#[derive(Default)]
struct Task(Mutex<Option<JoinHandle<Option<()>>>>);

impl Task {
    fn ensure<F: Future<Output = ()> + Send + 'static>(
        &self,
        closed: &CancellationToken,
        run: impl FnOnce() -> F,
    ) {
        let mut task = self.0.lock();
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            *task = Some(tokio::spawn(
                closed.clone().run_until_cancelled_owned(run()),
            ));
        }
    }
}

impl PostgresDriver {
    /// Connects to the database in `config.driver`, and creates or migrates the tables.
    ///
    /// # Errors
    /// [`Error::Config`](goqueue_core::Error::Config) for an invalid URL or setting; otherwise the
    /// error of the server, if the tables cannot be migrated, or if the server is not supported.
    pub async fn connect(config: &Config) -> Result<Self> {
        let settings = PostgresConfig::of(config)?;
        let servers = config::connect_options(config, &settings)?;
        Self::connect_with(servers, settings, config).await
    }

    /// Connects to the server and database of an existing pool, with the same options.
    ///
    /// [`Queue::new`](goqueue_core::Queue::new) applies all of `config`. The pool takes the place
    /// of `config.driver`, and a warning is logged if that names another database.
    ///
    /// The driver opens its own connections, up to `postgres.max_connections`, each with the
    /// options that the pool has then. It does not call the pool's `after_connect`, but uses the
    /// schema that the pool's connections use, unless `postgres.schema` is set.
    ///
    /// # Errors
    /// As for [`connect`](Self::connect).
    pub async fn with_pool(pool: sqlx::PgPool, config: &Config) -> Result<Self> {
        let mut settings = PostgresConfig::of(config)?;
        if settings.schema.is_none() {
            let schema = sqlx::query_scalar(sql!("schema_of_pool")).fetch_one(&pool);
            settings.schema =
                (schema.await).map_err(|error| Fault::from(error).during("connect"))?;
        }

        let own = config_of_pool(config, NAME, pool.connect_options().get_database());
        let servers = Servers::of_pool(pool, config, &settings)?;
        Self::connect_with(servers, settings, &own).await
    }

    async fn connect_with(
        servers: Servers,
        settings: PostgresConfig,
        config: &Config,
    ) -> Result<Self> {
        let announcers = config::listen_options(config, &settings, &servers)?;
        let connections = Arc::new(Connections::open(servers, settings.clone()).await?);

        let closed = CancellationToken::new();
        let changes = Arc::new(Changes::new(settings.schema.as_deref()));
        let driver = Self(Arc::new(Inner {
            connections,
            dispatcher: Arc::default(),
            sender: Task::default(),
            listener: Task::default(),
            announcers,
            idle_poll: config
                .worker
                .idle_poll
                .filter(|time| *time > settings.poll_interval),
            settings,
            retention: config.dead_letter.retention,
            scan_starts: ScanStarts::default(),
            priority_starts: Default::default(),
            known_queues: Mutex::default(),
            changes,
            backlogs: Backlogs::default(),
            is_listening: Arc::default(),
            closed: closed.clone(),
            _closed_on_drop: closed.drop_guard(),
        }));

        keep_config(&driver, config).await?;
        Ok(driver)
    }

    pub(crate) fn connections(&self) -> &Arc<Connections> {
        &self.0.connections
    }

    pub(crate) fn announcers(&self) -> Option<&Servers> {
        self.0.announcers.as_ref()
    }

    pub(crate) fn backlogs(&self) -> &Backlogs {
        &self.0.backlogs
    }

    pub(crate) fn settings(&self) -> &PostgresConfig {
        &self.0.settings
    }

    pub(crate) fn scan_starts(&self) -> &ScanStarts<ScanPosition> {
        &self.0.scan_starts
    }

    pub(crate) fn scan_starts_of(&self, priority: Option<Priority>) -> &ScanStarts<ScanPosition> {
        priority.map_or(&self.0.scan_starts, |priority| {
            &self.0.priority_starts[usize::from(priority.steps())]
        })
    }

    pub(crate) fn retention(&self) -> Duration {
        self.0.retention
    }

    /// Wakes the workers of all processes that wait for jobs of these queues, even if this process
    /// exits right afterwards.
    pub(crate) fn wake<'a>(
        &self,
        queues: impl IntoIterator<Item = &'a QueueName>,
    ) -> impl Future<Output = ()> {
        let queues = BTreeSet::from_iter(queues);
        self.0.dispatcher.wake(queues.iter().copied());

        let (now, soon) = self.0.changes.split(queues);
        self.notify_soon(soon);

        async move {
            if !now.is_empty() {
                // Boxed, since this future would otherwise enlarge the future of every push.
                Box::pin(self.0.changes.send_now(self.connections(), now)).await;
            }
        }
    }

    /// Like `wake`, but notifies in the background. Workers use this, since they can run the jobs
    /// themselves if the notification is not sent.
    pub(crate) fn wake_soon<'a>(&self, queues: impl IntoIterator<Item = &'a QueueName> + Clone) {
        self.0.dispatcher.wake(queues.clone());
        self.notify_soon(queues);
    }

    fn notify_soon<'a>(&self, queues: impl IntoIterator<Item = &'a QueueName>) {
        if self.0.changes.add(queues) {
            self.0.sender.ensure(&self.0.closed, || {
                let changes = Arc::clone(&self.0.changes);
                let connections = Arc::clone(&self.0.connections);
                async move { changes.send_all(&connections).await }
            });
        }
    }

    /// Listens for the notifications of other processes from now on.
    pub(crate) fn listen(&self) {
        let Some(servers) = self.announcers() else {
            return;
        };

        self.0.listener.ensure(&self.0.closed, || {
            let listener = Listener {
                connections: Arc::clone(&self.0.connections),
                dispatcher: Arc::clone(&self.0.dispatcher),
                schema: self.settings().schema.clone(),
                poll_interval: self.settings().poll_interval,
                idle_poll: self.0.idle_poll,
                is_listening: Arc::clone(&self.0.is_listening),
            };
            listener.run(servers.clone())
        });
    }

    /// Stores the names of queues that have held a job, for administration.
    pub(crate) async fn remember<'a>(
        &self,
        queues: impl IntoIterator<Item = &'a QueueName>,
    ) -> Result<()> {
        let new: HashSet<QueueName> = {
            let known = self.0.known_queues.lock();
            let new = queues.into_iter().filter(|queue| !known.contains(*queue));
            new.cloned().collect()
        };
        if new.is_empty() {
            return Ok(());
        }

        let names: Vec<_> = new.iter().map(|queue| queue.as_str().to_owned()).collect();
        let remember = || sqlx::query(sql!("remember_queue")).bind(names.clone());
        self.connections().rows("push", remember).await?;

        self.0.known_queues.lock().extend(new);
        Ok(())
    }
}

#[async_trait]
impl Driver for PostgresDriver {
    fn capabilities(&self) -> &Capabilities {
        &CAPABILITIES
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.0.dispatcher
    }

    async fn ping(&self) -> Result<()> {
        let rows = self.connections().rows("ping", || sqlx::query("SELECT 1"));
        rows.await.map(drop)
    }

    async fn check_writes(&self) -> Result<Option<Finding>> {
        self.connections().check_writes().await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let queues = || jobs.iter().map(|job| &job.queue);
        self.remember(queues()).await?;

        let outcomes = if ordering::applies_to(&jobs) {
            ordering::push(self.connections(), &jobs).await?
        } else {
            push::push(&mut Runner::Own(self.connections()), &jobs).await?
        };

        self.join_pushed(&jobs).await;
        self.wake(queues()).await;
        Ok(outcomes)
    }

    async fn push_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        self.store_in(connection, jobs).await
    }

    async fn remove_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Removal> {
        self.remove_job_in(connection, queue, id).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.remember([&job.queue]).await?;
        self.store_leased(job, lease).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.claim_jobs(&request).await
    }

    async fn has_skipped_jobs(&self, queues: &[QueueName]) -> Result<bool> {
        self.has_ready_jobs(queues).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.extend_leases(&leases, by).await
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        self.restart_job(lease, &body).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.settle_jobs(&settlements).await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.clean_up(queues).await
    }

    fn polling(&self) -> Option<&dyn Polling> {
        Some(self)
    }

    fn routing(&self) -> Option<&dyn Routing> {
        Some(self)
    }

    fn finished(&self) -> Option<&dyn goqueue_core::driver::FinishedStore> {
        Some(self)
    }

    fn transfer(&self) -> Option<&dyn Transfer> {
        Some(self)
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }

    async fn close(&self) -> Result<()> {
        self.0.changes.send(self.connections()).await;
        self.0.closed.cancel();
        self.connections().close().await;
        self.0.dispatcher.wake_all();
        Ok(())
    }
}

#[async_trait]
impl Polling for PostgresDriver {
    async fn poll(&self, queues: &[QueueName], idle: Duration) -> Result<Vec<Duration>> {
        self.poll_queues(queues, idle).await
    }

    fn poll_interval(&self) -> Duration {
        let is_listening = self.0.is_listening.load(Ordering::Acquire);
        let idle_poll = self.0.idle_poll.filter(|_| is_listening);
        idle_poll.unwrap_or(self.settings().poll_interval)
    }

    fn is_notified(&self, _: &QueueName) -> bool {
        self.0.is_listening.load(Ordering::Acquire)
    }

    fn last_claim_finds_empty(&self) -> bool {
        // Without notifications, jobs that keep arriving would wait for the next poll.
        self.0.is_listening.load(Ordering::Acquire)
    }

    fn announce(&self, text: String) {
        let connections = Arc::clone(&self.0.connections);
        tokio::spawn(notifications::announce(connections, text));
    }
}

impl fmt::Debug for PostgresDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresDriver").finish_non_exhaustive()
    }
}
