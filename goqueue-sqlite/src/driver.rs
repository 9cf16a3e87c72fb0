//! The SQLite driver: its capabilities and its implementation of `Driver`.

use std::{fmt, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Config, JobId, QueueName, Result,
    driver::{
        BatchLimits, Capabilities, Claim, ClaimRequest, Clock, DelayLimits, Dispatcher, Driver,
        Finding, Inspect, InspectCapability, Lease, LeaseOutcome, Maintenance, NewJob, PushOutcome,
        Removal, Reserved, Routing, Settlement, StateStore, Transfer, UniqueCapability,
    },
    queue::keep_config,
};
use rusqlite::Connection;
use tokio::task::spawn_blocking;

use crate::{
    claim,
    config::{self, SqliteConfig},
    diagnose::library,
    error::{during, failed},
    maintain, migrate, push,
    reader::Reader,
    routing::holder_of,
    settle,
    writer::Writer,
};

/// The driver's name, URL scheme and Cargo feature.
pub(crate) const NAME: &str = "sqlite";

/// The capabilities of the driver.
pub const CAPABILITIES: Capabilities = Capabilities {
    driver: NAME,
    durable: true,
    clock: Clock::Process,
    delay: DelayLimits {
        max: None,
        granularity: Duration::from_millis(1),
    },
    batch: BatchLimits {
        jobs: 1_000,
        bytes: 8 << 20,
        full_call: 1,
        // The writer runs all pending calls in one transaction.
        single_pushes: usize::MAX,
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

/// The SQLite driver.
///
/// ```no_run
/// # async fn example() -> goqueue_core::Result<()> {
/// use goqueue_core::{Config, Queue};
/// use goqueue_sqlite::SqliteDriver;
///
/// let config = Config::default().with_driver("sqlite://jobs.db");
/// let queue = Queue::new(SqliteDriver::connect(&config).await?);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct SqliteDriver(Arc<Inner>);

struct Inner {
    /// Closed before the writer, since only the last connection moves the write-ahead log into the
    /// file.
    reader: Arc<Reader>,
    writer: Writer,
    dispatcher: Arc<Dispatcher>,
    retention: Duration,
}

impl SqliteDriver {
    /// Opens the file in `config.driver`, and creates it or its tables if necessary.
    ///
    /// # Errors
    /// [`Error::Config`](goqueue_core::Error::Config) for an invalid URL or setting, a file on a
    /// network file system, or a file of a newer version of goqueue; otherwise the error of SQLite.
    pub async fn connect(config: &Config) -> Result<Self> {
        let settings = SqliteConfig::of(config)?;
        let path = config::path_of(&config.driver)?;
        config::warn_of_stray_file(&path);
        let connection = blocking(move || migrate::open(&path, settings.synchronous)).await??;

        // Check the version of SQLite here too: `goqueue doctor` only sees its own library, not the
        // program's.
        let library = library(rusqlite::version_number());
        if let Some(fix) = library.fix {
            tracing::warn!("{}; {fix}", library.found);
        }

        // SQLite's own form of the path is absolute and contains no links.
        let path = connection.path().unwrap_or_default().into();
        let dispatcher = Arc::new(Dispatcher::new());
        let writer = Writer::start(connection, Arc::clone(&dispatcher), settings.poll_interval);
        let driver = Self(Arc::new(Inner {
            reader: Arc::new(Reader::new(path)),
            writer: writer.map_err(|error| failed("connect", false, error.into()))?,
            dispatcher,
            retention: config.dead_letter.retention,
        }));

        keep_config(&driver, config).await?;
        Ok(driver)
    }

    /// Returns the absolute path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.reader.path()
    }

    pub(crate) fn writer(&self) -> &Writer {
        &self.0.writer
    }

    /// Runs a query on a connection of its own, which waits for no writer.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        operation: &'static str,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T> {
        self.0.writer.check_open()?;
        let reader = Arc::clone(&self.0.reader);
        let answer = blocking(move || reader.read(query)).await?;
        answer.map_err(|error| during(operation, Arc::new(error)))
    }

    /// Returns whether a job has this unique key. Blocks the thread.
    pub(crate) fn is_key_taken(&self, queue: &QueueName, key: &str) -> Result<bool> {
        let find = |connection: &Connection| holder_of(connection, queue.as_str(), key);
        let holder = self.0.reader.read(find);
        let holder = holder.map_err(|error| during("read a unique key", Arc::new(error)))?;
        Ok(holder.is_some())
    }
}

/// Runs a function that blocks.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let done = spawn_blocking(work).await;
    done.map_err(|error| failed("run", false, error.into()))
}

#[async_trait]
impl Driver for SqliteDriver {
    fn capabilities(&self) -> &Capabilities {
        &CAPABILITIES
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.0.dispatcher
    }

    async fn ping(&self) -> Result<()> {
        self.writer().run("ping", |_| Ok(())).await
    }

    async fn check_writes(&self) -> Result<Option<Finding>> {
        self.0.writer.check_open()?;
        crate::diagnose::check_writes(self).await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.writer()
            .run("push", move |tx| push::push(tx, &jobs))
            .await
    }

    async fn push_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        crate::client::push_in(self.path(), connection, jobs).await
    }

    async fn remove_in(
        &self,
        connection: &mut goqueue_core::transaction::Connection<'_>,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Removal> {
        crate::client::remove_in(self.path(), connection, queue, id).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.writer()
            .run("push", move |tx| push::push_leased(tx, &job, lease))
            .await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.writer()
            .run("claim", move |tx| claim::claim(tx, &request))
            .await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.writer()
            .run("extend", move |tx| settle::extend(tx, &leases, by))
            .await
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        let lease = lease.clone();
        self.writer()
            .run("restart", move |tx| settle::restart(tx, &lease, &body))
            .await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.writer()
            .run("settle", move |tx| settle::settle(tx, &settlements))
            .await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        let queues = queues.to_vec();
        let retention = self.0.retention;
        self.writer()
            .run("maintain", move |tx| {
                maintain::maintain(tx, &queues, retention)
            })
            .await
    }

    async fn wipe_deleted(&self) -> Result<()> {
        self.0.writer.check_open()?;
        let path = self.path().to_owned();
        let wiped = blocking(move || crate::wipe::wipe(&path)).await?;
        if wiped.map_err(|error| during("wipe deleted rows", Arc::new(error)))? {
            return Ok(());
        }

        let problem = "another connection is reading, so the log still has the erased rows; erase again when its transaction has ended";
        Err(crate::error::failed(
            "wipe deleted rows",
            true,
            problem.into(),
        ))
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
        self.0.reader.close();
        self.writer().close().await;
        self.0.dispatcher.wake_all();
        Ok(())
    }
}

impl fmt::Debug for SqliteDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqliteDriver")
            .field("path", &self.path())
            .finish_non_exhaustive()
    }
}
