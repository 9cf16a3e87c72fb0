//! The in-memory driver, which adds a lock and a clock to a `Store`.

use std::{
    fmt, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use goqueue_core::{
    Config, Error, QueueName, Result,
    config::ConfigError,
    driver::{
        BatchLimits, Capabilities, Claim, ClaimRequest, Clock, DelayLimits, Dispatcher, Driver,
        Inspect, InspectCapability, Lease, LeaseOutcome, Maintenance, NewJob, PushOutcome,
        QueueShare, Routing, Settlement, StateStore, Transfer, UniqueCapability,
    },
    queue::keep_config,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::{task::unconstrained, time::Instant};

use crate::{
    announcements::Channel,
    config::{MAX_CAPACITY, Settings, open},
    store::Store,
};

pub(crate) const NAME: &str = "memory";

/// The largest encoded job, in bytes: 64 MiB.
pub(crate) const MAX_PAYLOAD: usize = 64 * 1024 * 1024;

/// The interval of maintenance, which removes expired dead letters and unique keys.
const MAINTENANCE: Duration = Duration::from_secs(60);

static CAPABILITIES: Capabilities = Capabilities {
    driver: NAME,
    durable: false,
    clock: Clock::Process,
    delay: DelayLimits {
        max: None,
        granularity: Duration::from_millis(1),
    },
    batch: BatchLimits {
        jobs: 10_000,
        bytes: usize::MAX,
        full_call: 1,
        single_pushes: usize::MAX,
    },
    max_payload: MAX_PAYLOAD,
    ordering: true,
    unique: UniqueCapability::Exact,
    transactional_enqueue: false,
    direct_dispatch: false,
    release_without_attempt: true,
    lost_deliveries: true,
    stale_settle: true,
    inspect: InspectCapability::Full,
};

/// A driver that keeps jobs in the memory of this process.
///
/// Clones share one connection, and [`close`](Driver::close) closes it for all of them. The store
/// and its jobs are dropped with the last connection.
#[derive(Clone)]
pub struct MemoryDriver {
    shared: Arc<Shared>,
    /// The store's dispatcher, with the configuration of this connection.
    dispatcher: Arc<Dispatcher>,
    is_closed: Arc<AtomicBool>,
}

/// A store that several connections may share.
pub(crate) struct Shared {
    /// The store, and when its clock was last moved.
    store: Mutex<(Store, Instant)>,
    dispatcher: Dispatcher,
    channel: Channel,
    /// Whether the queues on this store read the time from the store's clock, as a `TestQueue`
    /// does.
    is_for_test: bool,
}

impl Shared {
    pub(crate) fn new(settings: Settings) -> Self {
        let now = goqueue_core::system::now().duration_since(UNIX_EPOCH);
        let store = Store::new(settings, now.unwrap_or_default());

        Self {
            store: Mutex::new((store, Instant::now())),
            dispatcher: Dispatcher::new(),
            channel: Channel::new(),
            is_for_test: false,
        }
    }

    /// Locks the store and moves its clock to the current time.
    pub(crate) fn lock(&self) -> MappedMutexGuard<'_, Store> {
        MutexGuard::map(self.store.lock(), |(store, moved)| {
            let now = Instant::now();
            store.advance(now - mem::replace(moved, now));
            store
        })
    }
}

impl MemoryDriver {
    /// Creates a driver with an empty store and the default settings.
    #[must_use]
    pub fn new() -> Self {
        Self::on(Arc::new(Shared::new(Settings::default())))
    }

    /// Creates the driver of a `TestQueue`.
    pub(crate) fn for_test() -> Self {
        Self::on(Arc::new(Shared {
            is_for_test: true,
            ..Shared::new(Settings::default())
        }))
    }

    /// Returns a builder for a driver with an empty store and other settings.
    pub fn builder() -> MemoryDriverBuilder {
        MemoryDriverBuilder {
            settings: Settings::default(),
        }
    }

    /// Connects to the store of `config.driver`: `memory://` creates a new one, `memory://NAME` is
    /// shared by all connections of this process with that name, and exists as long as there is
    /// one.
    ///
    /// Reads the table `[memory]` ([`MemoryConfig`](crate::MemoryConfig)) and
    /// `dead_letter.retention`. These must be the same for all connections with the same name.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if a setting is invalid, or if `state.url` or `finished.url` names
    /// a backend outside this process. Connecting to those has to be awaited, so use
    /// [`Queue::connect`](goqueue_core::Queue::connect).
    pub fn connect(config: &Config) -> Result<Self> {
        for (key, url) in [
            ("state.url", &config.state),
            ("finished.url", &config.finished.url),
        ] {
            if url.as_ref().is_some_and(|url| url.scheme() != NAME) {
                let problem = "`MemoryDriver::connect` cannot connect to another backend; use `Queue::connect`";
                return Err(config.located(ConfigError::new(key, problem).into()));
            }
        }

        let connected = unconstrained(Self::connect_all(config)).now_or_never();
        connected.unwrap_or_else(|| unreachable!("connecting in memory never waits"))
    }

    /// Connects to the store, and to any further backend of the configuration.
    pub(crate) async fn connect_all(config: &Config) -> Result<Self> {
        let driver = Self::on(open(config)?);
        keep_config(&driver, config).await?;
        Ok(driver)
    }

    fn on(shared: Arc<Shared>) -> Self {
        Self {
            dispatcher: Arc::new(shared.dispatcher.for_other_connection()),
            shared,
            is_closed: Arc::default(),
        }
    }

    /// Moves the store's clock forward, in addition to tokio's: jobs become due, leases and
    /// retention expire, and waiting workers are woken. For tests; under `tokio::time::pause`, use
    /// `tokio::time::advance` to advance tokio's timers as well.
    pub fn advance(&self, by: Duration) {
        self.shared.lock().advance(by);
        self.shared.dispatcher.wake_all();
    }

    /// Returns the channel for announcements, unless the connection is closed.
    pub(crate) fn channel(&self) -> Result<&Channel> {
        self.store().map(|_| &self.shared.channel)
    }

    /// Locks the store, unless the connection is closed.
    pub(crate) fn store(&self) -> Result<MappedMutexGuard<'_, Store>> {
        let store = self.shared.lock();
        // Checked under the lock, so that no call takes effect after `close` has returned.
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Closed { driver: NAME });
        }
        Ok(store)
    }

    /// Locks the store for a change that may make jobs of these queues ready. Wakes the workers
    /// that wait for them, which can claim jobs when the store is unlocked.
    pub(crate) fn change<'a>(
        &self,
        queues: impl IntoIterator<Item = &'a QueueName>,
    ) -> Result<MappedMutexGuard<'_, Store>> {
        let store = self.store()?;
        self.shared.dispatcher.wake(queues);
        Ok(store)
    }
}

impl Default for MemoryDriver {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryDriver").finish_non_exhaustive()
    }
}

/// Builds a [`MemoryDriver`] with a new store.
#[must_use = "a builder does nothing until `build`"]
#[derive(Clone, Copy, Debug)]
pub struct MemoryDriverBuilder {
    settings: Settings,
}

impl MemoryDriverBuilder {
    /// Sets the maximum number of live jobs and dead letters in all queues: 1 to
    /// [`MAX_CAPACITY`](crate::MAX_CAPACITY). Further jobs are refused.
    pub fn capacity(mut self, jobs: usize) -> Self {
        self.settings.capacity = jobs;
        self
    }

    /// Sets how long dead letters are kept.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.settings.retention = retention;
        self
    }

    /// Creates the driver.
    ///
    /// # Errors
    /// Returns [`Error::InvalidSetting`] if the capacity is out of range.
    pub fn build(self) -> Result<MemoryDriver> {
        let capacity = self.settings.capacity;
        if !(1..=MAX_CAPACITY).contains(&capacity) {
            return Err(Error::InvalidSetting {
                setting: "capacity",
                given: capacity.to_string(),
                allowed: "1 to 2147483648",
            });
        }

        Ok(MemoryDriver::on(Arc::new(Shared::new(self.settings))))
    }
}

#[async_trait]
impl Driver for MemoryDriver {
    fn capabilities(&self) -> &Capabilities {
        &CAPABILITIES
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.dispatcher
    }

    async fn ping(&self) -> Result<()> {
        self.store().map(drop)
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let mut store = self.change(jobs.iter().map(|job| &job.queue))?;

        // `collect` would reuse and shrink the allocation of `jobs`, which is slower than a new
        // allocation.
        let mut outcomes = Vec::with_capacity(jobs.len());
        outcomes.extend(jobs.into_iter().map(|job| store.push(job)));
        Ok(outcomes)
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let mut store = self.store()?;
        let claim = |from: &QueueShare| {
            let queue = store.queue(&from.queue);
            let bytes = request.max_bytes.unwrap_or(usize::MAX);
            match request.priority {
                None => queue.claim_any(from.share, bytes, request.lease),
                Some(priority) => queue.claim_with(priority, from.share, bytes, request.lease),
            }
        };

        Ok(request.queues.iter().map(claim).collect())
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        let mut store = self.change(leases.iter().map(|lease| &lease.queue))?;
        let extend = |lease: &Lease| store.queue(&lease.queue).extend(lease, by);
        Ok(leases.iter().map(extend).collect())
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        let mut store = self.change([&lease.queue])?;
        Ok(store.queue(&lease.queue).restart(lease, body))
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let mut store = self.change(settlements.iter().map(|one| &one.lease.queue))?;
        let settle =
            |Settlement { lease, verdict }| store.queue(&lease.queue).settle(&lease, verdict);
        Ok(settlements.into_iter().map(settle).collect())
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        // Due jobs and expired leases need no maintenance.
        let mut store = self.store()?;
        store.clean_up_records();

        let retention = store.settings.retention;
        let purged = queues
            .iter()
            .map(|name| store.queue(name).clean_up(retention));

        Ok(Maintenance {
            purged: purged.sum(),
            next: MAINTENANCE,
            ..Maintenance::default()
        })
    }

    fn test_time(&self) -> Option<SystemTime> {
        // Due times are stored in 64 bits of nanoseconds, and a much later time would overflow.
        let now = || self.shared.lock().now.min(Duration::from_nanos(u64::MAX));
        self.shared.is_for_test.then(|| UNIX_EPOCH + now())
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
        self.is_closed.store(true, Ordering::Relaxed);
        // Waits for the call that holds the lock.
        drop(self.shared.lock());
        self.shared.dispatcher.wake_all();
        Ok(())
    }
}
