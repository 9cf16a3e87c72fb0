//! The partitioned message log.
//!
//! Messages with the same partition key stay in the order in which they were committed, and every
//! consumer group reads all of them. Use it through [`Log`](goqueue_log::Log). [`PublishIn`]
//! publishes in your own transaction.
//!
//! ```no_run
//! # async fn example() -> goqueue_core::Result<()> {
//! use goqueue_core::Config;
//! use goqueue_log::{Log, NewMessage};
//! use goqueue_mysql::log::MysqlLog;
//!
//! let config = Config::default().with_driver("mysql://root@127.0.0.1:3306/shop");
//! let log = Log::new(MysqlLog::connect(&config).await?);
//! log.publish("orders", [NewMessage::new("17/paid", "{}", "customer-3")]).await?;
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/log.md`.

// Terms in this folder, beside those of `goqueue_log::store`:
//
// - In `queue_offsets`, each partition has its *own row*, with an empty group name, and a row for
//   each group.
// - The *gate* of a topic is a row that is locked to collect messages, and to register or reset a
//   group.
// - A `Text` is a list of statements that are sent together. A `put_…` method adds statements to
//   it, and may return the index of an answer.

mod administer;
mod backend;
mod batch;
mod choose;
mod collect;
#[cfg(test)]
mod costs;
mod deliveries;
mod discover;
mod fetch;
mod forget;
mod heartbeats;
mod lag;
mod leases;
mod look;
mod messages;
mod offsets;
mod pages;
#[cfg(test)]
mod plans;
mod portions;
mod publish;
mod settle;
mod sql;
mod sweep;
mod transaction;

use std::{fmt, future::Future, pin::pin, sync::Arc, time::Duration};

use goqueue_core::{
    Config, Queue, Result,
    driver::{Driver, Gate},
};
use goqueue_log::{LogBackend, LogCapabilities, LogConnectFuture, LogEntry};
use sqlx::MySqlPool;
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    MysqlDriver,
    driver::{NAME, Shared},
    error::Fault,
    session::{Answer, Session},
    sql::Message as Text,
};
use pages::Scans;
use portions::Usual;
pub use transaction::PublishIn;

/// The most messages per publish.
const MAX_MESSAGES: usize = 1_000;
/// The largest total size of a publish, in bytes.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// The most bytes that a message takes in a packet beyond twice its size.
const MESSAGE_OVERHEAD: usize = 256;
/// How long a subscription's call may take before the next one starts alongside it.
const STUCK_AFTER: Duration = Duration::from_millis(500);

/// The log on MySQL and MariaDB, for [`Log::new`](goqueue_log::Log::new).
#[derive(Clone)]
pub struct MysqlLog(Arc<Inner>);

struct Inner {
    capabilities: LogCapabilities,
    config: Config,
    shared: Arc<Shared>,
    /// The driver whose connections are used, if they close with the log.
    own: Option<MysqlDriver>,
    usual: Usual,
    scans: Scans,
    /// Limit the concurrent calls of subscriptions to fewer than there are connections, so that
    /// publishing and settling do not queue behind them. Fetches and partition sharing have
    /// separate limits, so that sharing does not queue behind fetches.
    reading: Semaphore,
    sharing: Semaphore,
    gate: Gate,
}

impl MysqlLog {
    /// Connects to the server in `config.driver` with the log's own pool, and migrates the tables
    /// if `mysql.auto_migrate` is on.
    ///
    /// # Errors
    /// As for [`MysqlDriver::connect`].
    pub async fn connect(config: &Config) -> Result<Self> {
        let driver = MysqlDriver::connect(&config.without_other_backends()).await?;
        Ok(Self::new(&driver, Some(driver.clone())))
    }

    /// Connects to the server of an existing pool, as [`MysqlDriver::with_pool`] does.
    ///
    /// # Errors
    /// As for [`MysqlDriver::with_pool`].
    pub async fn with_pool(pool: MySqlPool, config: &Config) -> Result<Self> {
        let driver = MysqlDriver::with_pool(pool, &config.without_other_backends()).await?;
        Ok(Self::new(&driver, Some(driver.clone())))
    }

    /// Shares the connections of a driver, with the same database and prefix. They close with the
    /// driver, not with the log.
    #[must_use]
    pub fn beside(driver: &MysqlDriver) -> Self {
        Self::new(driver, None)
    }

    fn new(driver: &MysqlDriver, own: Option<MysqlDriver>) -> Self {
        let shared = Arc::clone(driver.shared());
        let connections = shared.settings.max_connections;
        let inner = Arc::new(Inner {
            capabilities: capabilities(shared.capabilities.max_payload),
            config: Queue::new(driver.clone()).config().clone(),
            shared,
            own,
            usual: Usual::default(),
            scans: Scans::default(),
            reading: Semaphore::new((connections as usize / 2).max(1)),
            sharing: Semaphore::new((connections as usize / 5).max(1)),
            gate: Gate::new(NAME),
        });
        Self(inner)
    }
}

inventory::submit! { LogEntry::new(&[NAME], connect).with_beside(beside) }

fn beside(driver: &dyn Driver) -> Option<Arc<dyn LogBackend>> {
    Some(Arc::new(MysqlLog::beside(driver.downcast_ref()?)))
}

fn connect(config: Config) -> LogConnectFuture {
    Box::pin(async move {
        let log = MysqlLog::connect(&config).await?;
        Ok(Arc::new(log) as Arc<dyn LogBackend>)
    })
}

/// Returns the log's capabilities, given the largest job in bytes. Messages are sent as text, which
/// doubles their size.
fn capabilities(max_job: usize) -> LogCapabilities {
    let max_payload = max_job / 2;
    LogCapabilities {
        driver: NAME,
        durable: true,
        max_messages: MAX_MESSAGES,
        max_bytes: MAX_BYTES.min(max_payload.saturating_sub(MAX_MESSAGES * MESSAGE_OVERHEAD)),
        max_payload,
        transactional_publish: true,
    }
}

impl Inner {
    fn prefix(&self) -> &str {
        &self.shared.settings.prefix
    }

    /// Returns the hint for the index `pending`, if that exists.
    fn by_pending(&self) -> &'static str {
        if self.shared.server.has_log_index {
            "FORCE INDEX (pending)"
        } else {
            ""
        }
    }

    /// Runs a call, unless the log is closed.
    async fn call<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T> {
        let _pass = self.gate.enter()?;
        self.shared.call(operation, call).await
    }

    /// Runs a periodic call of a subscription.
    async fn call_in_background<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T> {
        self.call(operation, in_turn(&self.sharing, call)).await
    }

    async fn session(&self) -> Result<Session<'_>, Fault> {
        self.shared.pool.session().await
    }

    /// Sends statements that leave no transaction open, with retries under contention.
    async fn ask(&self, text: Text) -> Result<Vec<Answer>, Fault> {
        self.shared
            .transact(|| async { self.session().await?.finish(text.clone()).await })
            .await
    }
}

/// Runs a call under a concurrency limit. The call gives up its permit after `STUCK_AFTER`, so that
/// waiting for a row lock does not block other calls.
async fn in_turn<T>(turns: &Semaphore, call: impl Future<Output = T>) -> T {
    let turn = turns.acquire().await;
    let mut call = pin!(call);
    if let Ok(answer) = timeout(STUCK_AFTER, &mut call).await {
        return answer;
    }

    drop(turn);
    call.await
}

impl fmt::Debug for MysqlLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The connection options contain the password.
        f.debug_struct("MysqlLog")
            .field("prefix", &self.0.shared.settings.prefix)
            .finish_non_exhaustive()
    }
}
