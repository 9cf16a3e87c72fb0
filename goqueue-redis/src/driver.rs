//! The Redis driver: its capabilities, its shared state and its implementation of `Driver`.

use std::{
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
    Config, QueueName, Result,
    driver::{
        BatchLimits, Capabilities, Claim, ClaimRequest, Clock, DelayLimits, Dispatcher, Driver,
        Finding, Inspect, InspectCapability, Lease, LeaseOutcome, Maintenance, NewJob, Polling,
        Position, PushOutcome, Reserved, Routing, Settlement, StateStore, Transfer,
        UniqueCapability,
    },
    queue::keep_config,
};
use parking_lot::Mutex;
use redis::cmd;
use tokio::time::Instant;

use crate::{
    announcements::Channel,
    config::Settings,
    connection::Connection,
    eviction::{CHECK_INTERVAL, Eviction},
    info::check_server,
    listener::Listener,
    lookup::Lookups,
    poll::Renewals,
    push::Registered,
};

pub(crate) const NAME: &str = "redis";

/// The maximum number of jobs and bytes per call, so that no call blocks the server for long.
pub(crate) const BATCH: BatchLimits = BatchLimits {
    jobs: 500,
    bytes: 4 * 1024 * 1024,
    full_call: 1,
    // The server works on one push while the other push is on the network.
    single_pushes: 2,
};

/// The capabilities of the driver, on any server.
pub static CAPABILITIES: Capabilities = Capabilities {
    driver: NAME,
    durable: true,
    clock: Clock::Server,
    delay: DelayLimits {
        max: None,
        granularity: Duration::from_millis(1),
    },
    batch: BATCH,
    max_payload: 8 * 1024 * 1024,
    ordering: true,
    unique: UniqueCapability::Exact,
    transactional_enqueue: false,
    direct_dispatch: true,
    release_without_attempt: true,
    lost_deliveries: true,
    stale_settle: true,
    inspect: InspectCapability::Full,
};

/// The driver for Redis, Valkey and Redis Cluster.
///
/// Clones share one connection for each tokio runtime that uses them; [`close`](Driver::close)
/// closes the driver for all of them.
#[derive(Clone)]
pub struct RedisDriver(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) connection: Connection,
    pub(crate) listener: Listener,
    pub(crate) channel: Channel,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) prefix: String,
    pub(crate) is_cluster: bool,
    /// Whether a single address has refused a call across slots.
    pub(crate) has_shards: AtomicBool,
    /// Whether the commands that a worker needs have been checked.
    pub(crate) has_commands: AtomicBool,
    /// Whether the check of the layout has to be repeated, because a server was unavailable.
    pub(crate) is_layout_unknown: AtomicBool,
    pub(crate) eviction: Eviction,
    pub(crate) lookups: Lookups,
    pub(crate) next_sweep: Mutex<Instant>,
    pub(crate) registered: Mutex<Registered>,
    pub(crate) renewals: Renewals,
    /// How long dead letters are kept.
    pub(crate) retention: Duration,
    pub(crate) poll_interval: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) warned_of_newer: Mutex<Option<Instant>>,
    eviction_policy: Option<String>,
    servers: String,
}

impl Inner {
    /// Returns whether all keys of a call must be in one slot.
    pub(crate) fn is_sharded(&self) -> bool {
        self.is_cluster || self.has_shards.load(Ordering::Relaxed)
    }

    /// Returns the key of the set of all queues.
    pub(crate) fn queues_key(&self) -> String {
        format!("{}:queues", self.prefix)
    }
}

impl RedisDriver {
    /// Connects to the server or cluster that `config.driver` names.
    ///
    /// The forms of the URL are `redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`,
    /// `redis-cluster://[USER[:PASSWORD]@]HOST[:PORT][,HOST[:PORT]…]`,
    /// `redis-sentinel://[USER[:PASSWORD]@]HOST[:PORT][,HOST[:PORT]…]/NAME[/DATABASE]`, each with a second `s` after `redis` for TLS, and `redis+unix:///PATH[?db=DATABASE][&user=USER][&pass=PASSWORD]`. Reads the table `[redis]` ([`RedisConfig`](crate::RedisConfig)) and `dead_letter.retention`.
    ///
    /// Converts all data in layout 1 before it returns. It is safe to drop the call meanwhile: the
    /// next one continues.
    ///
    /// # Errors
    /// Returns [`Error::Config`](goqueue_core::Error::Config) for an invalid URL or setting, for
    /// data that needs a newer version of goqueue or a conversion that this user may not run, and
    /// for a server that deletes jobs when it is full. When the server cannot be reached, rejects
    /// the login or is a writable replica, the error names the server.
    pub async fn connect(config: &Config) -> Result<Self> {
        let driver = Self::open(config).await?;
        driver.check_layout().await?;
        keep_config(&driver, config).await?;
        Ok(driver)
    }

    /// Connects, and checks the server but not its data.
    pub(crate) async fn open(config: &Config) -> Result<Self> {
        let mut settings = Settings::of(config)?;
        let connection = Connection::log_in(config, &mut settings).await?;
        let eviction_policy = check_server(&connection, &settings).await?;
        Ok(Self::new(connection, settings, eviction_policy))
    }

    /// Returns the server's `maxmemory-policy` at the time of connecting, or `None` if the server
    /// did not report it. With an `allkeys-*` policy, a full server loses jobs.
    #[must_use]
    pub fn eviction_policy(&self) -> Option<&str> {
        self.0.eviction_policy.as_deref()
    }

    pub(crate) fn new(
        connection: Connection,
        settings: Settings,
        eviction_policy: Option<String>,
    ) -> Self {
        let dispatcher = Arc::new(Dispatcher::new());
        let eviction = Eviction::new(eviction_policy.as_deref());
        let first_sweep = if eviction.hides_expiries() {
            Duration::ZERO
        } else {
            CHECK_INTERVAL
        };

        Self(Arc::new(Inner {
            connection,
            listener: Listener::new(Arc::clone(&dispatcher), &settings),
            channel: Channel::new(&settings),
            dispatcher,
            registered: Mutex::new(Registered::new()),
            renewals: Renewals::default(),
            servers: settings.servers.to_string(),
            prefix: settings.prefix,
            is_cluster: settings.servers.is_cluster,
            has_shards: AtomicBool::new(false),
            has_commands: AtomicBool::new(false),
            is_layout_unknown: AtomicBool::new(false),
            eviction,
            lookups: Lookups::new(),
            next_sweep: Mutex::new(Instant::now() + first_sweep),
            retention: settings.retention,
            poll_interval: settings.poll_interval,
            connect_timeout: settings.connect_timeout,
            warned_of_newer: Mutex::default(),
            eviction_policy,
        }))
    }
}

impl fmt::Debug for RedisDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisDriver")
            .field("servers", &self.0.servers)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl Driver for RedisDriver {
    fn capabilities(&self) -> &Capabilities {
        &CAPABILITIES
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.0.dispatcher
    }

    async fn ping(&self) -> Result<()> {
        self.0.connection.send("ping", &cmd("PING")).await
    }

    async fn check_writes(&self) -> Result<Option<Finding>> {
        Ok(self.0.check_writes().await)
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let pushed = self.0.push(&jobs, None).await;
        let outcomes = self.0.push_promised(&jobs, pushed).await?;
        self.0.wake_for(&jobs, &outcomes);
        Ok(outcomes)
    }

    async fn push_past_limit(
        &self,
        jobs: Vec<NewJob>,
        position: Position,
    ) -> Result<Vec<PushOutcome>> {
        let outcomes = self.0.push(&jobs, Some(position)).await?;
        self.0.wake_for(&jobs, &outcomes);
        Ok(outcomes)
    }

    async fn check_room(&self, queues: &[QueueName]) -> Result<()> {
        self.0.check_room(queues).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.0.push_leased(job, lease).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.0.claim_checked(&request).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.0.extend(&leases, by).await
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        self.0.restart(lease, &body).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.0.settle(&settlements).await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        let mut done = self.0.maintain(queues).await?;
        if self.0.is_layout_unknown.load(Ordering::Relaxed) {
            self.check_layout().await?;
        }
        if self.sweep().await {
            done.next = Duration::ZERO;
        }
        Ok(done)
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
        self.0.connection.close().await;
        self.0.listener.stop();
        self.0.dispatcher.wake_all();
        Ok(())
    }
}
