//! The driver: connects, implements `Driver`, and runs calls with timeouts and retries.

use std::{
    collections::{BTreeSet, HashSet},
    fmt,
    future::Future,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Config, JobId, QueueName, Result,
    driver::{
        BatchLimits, Capabilities, Claim, ClaimRequest, Clock, DelayLimits, Dispatcher, Driver,
        Finding, Gate, Inspect, InspectCapability, Lease, LeaseOutcome, Maintenance, NewJob,
        Polling, PushOutcome, Removal, Reserved, Routing, Settlement, StateStore, Transfer,
        UniqueCapability,
    },
    queue::keep_config,
    retry::TransientBackoff,
};
use goqueue_sql::{KeyPermits, KeysHeld, RowKey, ScanStarts, config_of_pool};
use parking_lot::Mutex;
use sqlx::MySqlPool;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::{
    config::MysqlConfig,
    crowds::Crowds,
    dial::Target,
    error::Fault,
    given, id_index,
    migrate::{self, Server},
    pool::Pool,
    position::Position,
    routing::Priorities,
    row,
    session::Answer,
    sql::Message,
};

/// The driver's name, URL scheme and Cargo feature.
pub(crate) const NAME: &str = "mysql";

/// The largest encoded job in bytes, if the server's `max_allowed_packet` allows it.
pub const MAX_PAYLOAD: usize = 8 * 1024 * 1024;
/// Room in a packet for everything besides the body.
const PACKET_OVERHEAD: usize = 16 * 1024;
/// The most jobs per push.
const MAX_JOBS: usize = 1_000;
/// The largest total size of a push, in bytes.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// Once this many single pushes are in progress, further pushes are sent together. With 64 callers
/// on a local MariaDB, the values 1 to 4 store about eight times as many jobs per second as sending
/// each job alone, and 8 about four times as many.
const SINGLE_PUSHES: usize = 4;

/// The MySQL and MariaDB driver.
///
/// ```no_run
/// # async fn example() -> goqueue_core::Result<()> {
/// use goqueue_core::{Config, Queue};
/// use goqueue_mysql::MysqlDriver;
///
/// let config = Config::default().with_driver("mysql://root@127.0.0.1:3306/shop");
/// let queue = Queue::new(MysqlDriver::connect(&config).await?);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct MysqlDriver(Arc<Shared>);

impl MysqlDriver {
    /// Connects to the server in `config.driver`, and migrates the tables if `mysql.auto_migrate`
    /// is on.
    ///
    /// # Errors
    /// [`Error::Config`](goqueue_core::Error::Config) for an invalid URL or setting, or outdated
    /// tables; otherwise the server's error.
    pub async fn connect(config: &Config) -> Result<Self> {
        let settings = MysqlConfig::of(config)?;
        let target = Target::of(config, &settings)?;
        Self::connect_with(target, settings, config).await
    }

    /// Connects to the server and database of an existing pool, with the same options. The driver
    /// opens its own connections, up to `mysql.max_connections`, each with the options that the
    /// pool has then.
    ///
    /// [`Queue::new`](goqueue_core::Queue::new) applies all of `config`. The pool takes the place
    /// of `config.driver`, and a warning is logged if that names another database.
    ///
    /// # Errors
    /// As for [`connect`](MysqlDriver::connect).
    pub async fn with_pool(pool: MySqlPool, config: &Config) -> Result<Self> {
        let settings = MysqlConfig::of(config)?;
        let own = config_of_pool(config, NAME, pool.connect_options().get_database());
        let target = Target::of_pool(pool, config, &settings)?;
        Self::connect_with(target, settings, &own).await
    }

    async fn connect_with(target: Target, settings: MysqlConfig, config: &Config) -> Result<Self> {
        let limit = settings.answer_timeout;
        let preparing = async {
            let mut connection = target.dial(settings.acquire_timeout).await?;
            let preparing = async {
                let server = migrate::prepare(&mut connection, &settings).await?;
                let set_statement = given::prepare(&mut connection, &settings.prefix).await?;
                if settings.auto_migrate {
                    id_index::start(connection, &settings.prefix).await;
                }
                Ok((server, set_statement))
            };

            timeout(limit, preparing)
                .await
                .unwrap_or(Err(Fault::Silent(limit)))
        };
        let (server, set_statement) = preparing.await.map_err(|fault| fault.during("connect"))?;

        let driver = Self(Arc::new(Shared {
            capabilities: capabilities(server.max_packet),
            server,
            set_statement,
            retention: config.dead_letter.retention,
            pool: Pool::new(target, &settings),
            settings,
            dispatcher: Dispatcher::new(),
            gate: Gate::new(NAME),
            scan_starts: ScanStarts::default(),
            crowds: Crowds::default(),
            priorities: Priorities::default(),
            key_permits: Arc::default(),
            key_lock_repair: Arc::new(Semaphore::new(1)),
            starved_at: Mutex::default(),
            known_queues: Mutex::default(),
            transaction_queues: Mutex::default(),
        }));

        keep_config(&driver, config).await?;
        Ok(driver)
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0
    }
}

/// Returns the driver's capabilities on a server with this `max_allowed_packet`, in bytes.
#[must_use]
pub fn capabilities(max_packet: usize) -> Capabilities {
    let max_payload = MAX_PAYLOAD.min(max_packet.saturating_sub(PACKET_OVERHEAD));
    Capabilities {
        driver: NAME,
        durable: true,
        clock: Clock::Server,
        delay: DelayLimits {
            max: None,
            granularity: Duration::from_millis(1),
        },
        batch: BatchLimits {
            jobs: MAX_JOBS,
            bytes: MAX_BYTES.min(max_payload),
            full_call: 1,
            single_pushes: SINGLE_PUSHES,
        },
        max_payload,
        ordering: true,
        unique: UniqueCapability::Exact,
        transactional_enqueue: true,
        direct_dispatch: true,
        release_without_attempt: true,
        lost_deliveries: true,
        stale_settle: true,
        inspect: InspectCapability::Full,
    }
}

#[async_trait]
impl Driver for MysqlDriver {
    fn capabilities(&self) -> &Capabilities {
        &self.0.capabilities
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.0.dispatcher
    }

    async fn ping(&self) -> Result<()> {
        self.0.call("ping", self.0.ping()).await
    }

    async fn check_writes(&self) -> Result<Option<Finding>> {
        self.0.call("try a write", self.0.check_writes()).await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.0.call("push", self.0.push(&jobs)).await
    }

    async fn push_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        let store = self.0.store_in(connection, jobs);
        self.0.call("enqueue in a transaction", store).await
    }

    async fn remove_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Removal> {
        let remove = self.0.remove_in(connection, queue, id);
        self.0.call("remove a job", remove).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.0.call("push", self.0.push_leased(job, lease)).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.0.call("claim", self.0.claim(&request)).await
    }

    async fn has_skipped_jobs(&self, queues: &[QueueName]) -> Result<bool> {
        self.0.call("claim", self.0.has_ready_jobs(queues)).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.0.call("extend", self.0.extend(&leases, by)).await
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        self.0.call("restart", self.0.restart(lease, &body)).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.0.call("settle", self.0.settle(&settlements)).await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.0.call("maintain", self.0.maintain(queues)).await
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
        self.0.gate.close().await;
        self.0.dispatcher.wake_all();
        self.0.pool.close().await;
        Ok(())
    }
}

#[async_trait]
impl Polling for MysqlDriver {
    async fn poll(&self, queues: &[QueueName], idle: Duration) -> Result<Vec<Duration>> {
        self.0.call("claim", self.0.poll(queues, idle)).await
    }

    fn poll_interval(&self) -> Duration {
        self.0.settings.poll_interval
    }

    /// Without notifications, each reservation begins with a poll of the empty queues. That is one
    /// statement, where an empty claim is four.
    fn last_claim_finds_empty(&self) -> bool {
        true
    }
}

impl fmt::Debug for MysqlDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The connection options contain the password.
        f.debug_struct("MysqlDriver")
            .field("prefix", &self.0.settings.prefix)
            .finish_non_exhaustive()
    }
}

/// The state of a driver. Its calls are in the modules `push`, `claim`, `settle`, `maintain`,
/// `inspect` and `state`.
pub(crate) struct Shared {
    pub(crate) capabilities: Capabilities,
    pub(crate) server: Server,
    /// The `SET STATEMENT … FOR` prefix of the driver's statements in the caller's transaction.
    /// Empty on MySQL.
    pub(crate) set_statement: String,
    pub(crate) settings: MysqlConfig,
    /// How long dead letters are kept.
    pub(crate) retention: Duration,
    pub(crate) pool: Pool,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) gate: Gate,
    pub(crate) scan_starts: ScanStarts<Position>,
    pub(crate) crowds: Crowds,
    pub(crate) priorities: Priorities,
    key_permits: Arc<KeyPermits>,
    /// Has one permit, for the task that recreates the lock rows of unique keys. That task closes
    /// the semaphore if the user lacks the privilege.
    pub(crate) key_lock_repair: Arc<Semaphore>,
    /// When a statement beside the caller's transaction has last waited in vain.
    pub(crate) starved_at: Mutex<Option<tokio::time::Instant>>,
    /// Queues that are in the table of queues.
    pub(crate) known_queues: Mutex<HashSet<QueueName>>,
    /// Queues with jobs from the program's own transactions, whose commits the driver does not see.
    pub(crate) transaction_queues: Mutex<HashSet<QueueName>>,
}

/// How often a transaction is tried under contention.
const MOST_TRIES: usize = 10;
/// The most queues in one statement.
const MOST_QUEUES: usize = 200;

impl Shared {
    /// Runs a call, unless the driver is closed.
    pub(crate) async fn call<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T> {
        let _pass = self.gate.enter()?;
        call.await.map_err(|fault| fault.during(operation))
    }

    /// Runs a transaction. Retries if the server rolled it back because of contention, and once if
    /// it needs a new login.
    pub(crate) async fn transact<T, F>(
        &self,
        mut transaction: impl FnMut() -> F,
    ) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let mut backoff = TransientBackoff::new();
        let mut was_denied = false;

        for _ in 1..MOST_TRIES {
            match self.with_timeout(transaction()).await {
                Err(fault) if fault.is_contention() => sleep(backoff.next_pause()).await,
                Err(fault) if self.pool.needs_new_login(&fault) && !was_denied => was_denied = true,
                answer => return answer,
            }
        }

        self.with_timeout(transaction()).await
    }

    /// Sends statements that leave no transaction open. Retries if the server rolled them back
    /// because of contention.
    pub(crate) async fn ask(&self, question: impl Fn() -> Message) -> Result<Vec<Answer>, Fault> {
        self.transact(|| async {
            let mut session = self.pool.session().await?;
            session.finish(question()).await
        })
        .await
    }

    /// Runs a query for at most one number on each queue, with one statement for many queues.
    pub(crate) async fn ask_each(
        &self,
        queues: &[QueueName],
        query: impl Fn(&QueueName) -> String,
    ) -> Result<Vec<Option<i64>>, Fault> {
        let mut all = Vec::with_capacity(queues.len());
        for queues in queues.chunks(MOST_QUEUES) {
            let column =
                |at: usize| format!("({}) AS q{at}", query(&queues[at]).trim_end_matches(";\n"));
            let columns: Vec<String> = (0..queues.len()).map(column).collect();
            let statement = format!("SELECT {}", columns.join(", "));

            let answers = self.ask(|| Message::of(&statement)).await?;
            for found in answers.iter().flat_map(|answer| &answer.rows) {
                for at in 0..queues.len() {
                    all.push(row::get(found, &format!("q{at}"))?);
                }
            }
        }

        Ok(all)
    }

    /// Awaits the server's response with a timeout. After a timeout all connections are replaced.
    pub(crate) async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let limit = self.settings.answer_timeout;
        timeout(limit, call).await.unwrap_or_else(|_| {
            self.pool.discard_all();
            Err(Fault::Silent(limit))
        })
    }

    /// Acquires permits for rows that the program's own transactions may have locked.
    pub(crate) async fn acquire_keys(
        &self,
        keys: BTreeSet<RowKey>,
    ) -> Result<Arc<KeysHeld>, Fault> {
        let limit = self.settings.answer_timeout;
        let held = timeout(limit, self.key_permits.acquire(keys)).await;
        held.map_err(|_| Fault::Silent(limit))
    }

    /// Returns why the server refuses new jobs, if it does.
    async fn check_writes(&self) -> Result<Option<Finding>, Fault> {
        use crate::diagnose::writes::{refusal, try_insert};

        self.with_timeout(async {
            let mut session = self.pool.session().await?;
            match session.finish(try_insert(&self.settings, 1_024)).await {
                Err(fault) if !fault.is_denial() => refusal(&fault).map(Some).ok_or(fault),
                _ => Ok(None),
            }
        })
        .await
    }

    pub(crate) async fn ping(&self) -> Result<(), Fault> {
        self.with_timeout(async {
            let mut session = self.pool.session().await?;
            session.finish(Message::of("SELECT 1")).await.map(drop)
        })
        .await
    }
}
