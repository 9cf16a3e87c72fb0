//! The backend of one test, with its transactions and its outbox.

use std::{sync::Arc, time::Duration};

use goqueue::{
    BoxError, EnqueueHook, Enqueued, JobContext, JobId, JobRef, Queue, Result, async_trait,
    batch::BatchEnd,
    driver::InspectCapability,
    queue::Enqueue,
    testing::TestQueue,
    transaction::{SqlClient, Statement},
};
use goqueue_mysql::sqlx::MySqlPool;
use goqueue_postgres::sqlx::{self, PgPool, pool::PoolOptions};
use goqueue_sim::{DelayedBackend, Imitation};
use goqueue_sqlite::rusqlite::{Connection, params_from_iter};
use tokio::sync::Mutex;

use crate::backends::{self, patient, unique, url};

/// How long the application waits for a connection or a lock.
const LONG: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Driver {
    /// Its calls take no time.
    Memory,
    /// Memory behind the network of the simulation.
    Delayed,
    /// The same, with the capabilities of SQS.
    LikeSqs,
    Sqlite,
    Postgres,
    Mysql,
    Redis,
    /// Standard queues, with the state store and the finished jobs in PostgreSQL.
    Sqs,
}

impl Driver {
    /// Returns whether it runs on virtual time.
    pub(super) fn is_in_memory(self) -> bool {
        matches!(self, Self::Memory | Self::Delayed | Self::LikeSqs)
    }

    pub(super) fn is_sqs(self) -> bool {
        matches!(self, Self::Sqs | Self::LikeSqs)
    }
}

#[derive(Clone)]
pub(super) struct Backend {
    pub(super) driver: Driver,
    pub(super) queue: Queue,
    /// The database of `queue`, if that has transactions.
    pub(super) database: Option<Database>,
    pub(super) outbox: Queue,
    /// `None` in memory, where the outbox is in memory too, so that the clock can be paused.
    pub(super) outbox_database: Option<Database>,
    /// Shared by all cells, since the worker of any cell may store the end of a batch.
    pub(super) ends: Ends,
    /// What `queue` is connected to, if that is behind the network of the simulation.
    delayed: Option<DelayedBackend>,
}

impl Backend {
    pub(super) async fn connect(driver: Driver) -> Self {
        let (url, settings) = settings(driver);
        let (outbox_driver, outbox_url) = match driver.is_in_memory() {
            true => (Driver::Memory, url.clone()),
            false => (Driver::Sqlite, backends::sqlite(&unique())),
        };
        let ends = Ends::default();

        let delayed = delayed(driver).await;
        let queue = match &delayed {
            Some(delayed) => delayed.connect(),
            None => connect(&url, &settings).await,
        };

        Self {
            driver,
            queue: queue.with_hook(ends.clone()),
            database: Database::open(driver, &url),
            outbox: connect(&outbox_url, &settings).await,
            outbox_database: Database::open(outbox_driver, &outbox_url),
            ends,
            delayed,
        }
    }

    /// Returns the same backend for one cell. Behind the network, each cell is a process of its own, so
    /// that a seed tries as many sets of slow calls as there are cells.
    pub(super) fn for_cell(&self) -> Self {
        let mut own = self.clone();
        if let Some(delayed) = &self.delayed {
            own.queue = delayed.connect().with_hook(self.ends.clone());
        }
        own
    }

    /// Returns the limit of a wait, which only a failing cell reaches.
    pub(super) fn patience(&self) -> Duration {
        Duration::from_secs(if self.driver.is_sqs() { 60 } else { 30 })
    }

    pub(super) fn has_paused_clock(&self) -> bool {
        self.driver.is_in_memory()
    }

    /// Returns whether a job can be found in its queue.
    pub(super) fn can_look_up(&self) -> bool {
        self.queue.capabilities().inspect == InspectCapability::Full
    }
}

async fn delayed(driver: Driver) -> Option<DelayedBackend> {
    let imitates = match driver {
        Driver::Delayed => None,
        Driver::LikeSqs => Some(Imitation::Sqs),
        _ => return None,
    };

    // Ids follow the seed of the run, so each backend gets other delays, and the same in each run.
    let (_, seed) = JobId::new().as_uuid().as_u64_pair();
    Some(DelayedBackend::new(seed, imitates).await.unwrap())
}

async fn connect(url: &str, settings: &str) -> Queue {
    // Unlike `memory://`, a test queue has a time of day that follows the paused clock.
    match url {
        "memory://" => TestQueue::new().queue().clone(),
        _ => Queue::connect(&patient(url, settings)).await.unwrap(),
    }
}

/// Returns a URL, and settings with their own tables and keys, since some columns read all queues.
fn settings(driver: Driver) -> (String, String) {
    let own = format!("o{}", &unique()[8..]);
    let mut settings = format!(
        "postgres.schema = '{own}'\nmysql.prefix = '{own}'\nredis.prefix = '{own}'\n\
         postgres.max_connections = 4\nmysql.max_connections = 4\nsqlite.synchronous = 'normal'\n"
    );

    let url = match driver {
        Driver::Memory | Driver::Delayed | Driver::LikeSqs => "memory://".into(),
        Driver::Sqlite => backends::sqlite(&own),
        Driver::Postgres => url("GOQUEUE_TEST_POSTGRES_URL"),
        Driver::Mysql => url("GOQUEUE_TEST_MYSQL_URL"),
        Driver::Redis => url("GOQUEUE_TEST_REDIS_URL"),
        Driver::Sqs => {
            let state = url("GOQUEUE_TEST_POSTGRES_URL");
            settings += &format!("state.url = '{state}'\nfinished.url = '{state}'\n");
            backends::sqs(&own, false)
        }
    };
    (url, settings)
}

/// The ends of batches and workflows that a hook has seen.
#[derive(Clone, Default)]
pub(super) struct Ends(pub(super) Arc<std::sync::Mutex<Vec<BatchEnd>>>);

impl EnqueueHook for Ends {
    fn batch_ended(&self, end: &BatchEnd) {
        self.0.lock().unwrap().push(end.clone());
    }
}

/// The application's own connections to a database.
#[derive(Clone)]
pub(super) enum Database {
    Postgres(PgPool),
    Mysql(MySqlPool),
    /// One connection: a second transaction would block the thread on which the first has to end.
    Sqlite(Arc<Mutex<Rusqlite>>),
}

/// Makes a call in a transaction, and commits that.
macro_rules! committed {
    ($database:expr, |$tx:ident| $call:expr) => {
        match $database {
            Database::Postgres(pool) => committed!(@ pool, $tx, $call),
            Database::Mysql(pool) => committed!(@ pool, $tx, $call),
            Database::Sqlite(connection) => {
                let $tx = &mut *connection.lock().await;
                $tx.0.execute_batch("BEGIN IMMEDIATE").unwrap();
                let result = $call.await;
                $tx.0.execute_batch("COMMIT").unwrap();
                result
            }
        }
    };
    (@ $pool:ident, $tx:ident, $call:expr) => {{
        let mut transaction = $pool.begin().await.unwrap();
        let $tx = &mut transaction;
        let result = $call.await?;
        transaction.commit().await.unwrap();
        Ok(result)
    }};
}

impl Database {
    fn open(driver: Driver, url: &str) -> Option<Self> {
        match driver {
            Driver::Postgres => Some(Self::Postgres(pool(url))),
            Driver::Mysql => Some(Self::Mysql(pool(url))),
            Driver::Sqlite => {
                let connection = Connection::open(url.strip_prefix("sqlite://")?).unwrap();
                connection.busy_timeout(LONG).unwrap();
                connection
                    .pragma_update(None, "synchronous", "normal")
                    .unwrap();
                Some(Self::Sqlite(Arc::new(Mutex::new(Rusqlite(connection)))))
            }
            _ => None,
        }
    }

    pub(super) async fn enqueue(&self, job: Enqueue) -> Result<Enqueued> {
        committed!(self, |tx| job.store_in(tx))
    }

    pub(super) async fn once(&self, cx: &JobContext) -> Result<bool> {
        committed!(self, |tx| cx.once_in(tx, "charge"))
    }

    pub(super) async fn cancel(&self, job: &JobRef) -> Result<bool> {
        committed!(self, |tx| job.cancel_in(tx))
    }
}

fn pool<D: sqlx::Database>(url: &str) -> sqlx::Pool<D> {
    let options = PoolOptions::new().max_connections(2).acquire_timeout(LONG);
    options.connect_lazy(url).unwrap()
}

pub(super) struct Rusqlite(Connection);

#[async_trait]
impl SqlClient for Rusqlite {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>, BoxError> {
        let mut query = self.0.prepare_cached(&statement.sql)?;
        let rows = query.query_map(params_from_iter(statement.values), |row| row.get("value"))?;
        Ok(rows.collect::<Result<_, _>>()?)
    }
}
