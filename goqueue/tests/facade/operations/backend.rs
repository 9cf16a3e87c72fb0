//! The backend of one test, with its transactions and its outbox.

use std::{sync::Arc, time::Duration};

use goqueue::{
    BoxError, EnqueueHook, Enqueued, JobContext, JobRef, Queue, Result, async_trait,
    batch::BatchEnd,
    driver::InspectCapability,
    queue::Enqueue,
    testing::TestQueue,
    transaction::{SqlClient, Statement},
};
use goqueue_mysql::sqlx::MySqlPool;
use goqueue_postgres::sqlx::{self, PgPool, pool::PoolOptions};
use goqueue_sqlite::rusqlite::{Connection, params_from_iter};
use tokio::sync::Mutex;

use crate::support::{self, patient, unique, url};

/// How long the application waits for a connection or a lock.
const LONG: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Driver {
    Memory,
    Sqlite,
    Postgres,
    Mysql,
    Redis,
    /// Standard queues, with the state store and the finished jobs in PostgreSQL.
    Sqs,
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
}

impl Backend {
    pub(super) async fn connect(driver: Driver) -> Self {
        let (url, settings) = settings(driver);
        let (outbox_driver, outbox_url) = match driver {
            Driver::Memory => (Driver::Memory, url.clone()),
            _ => (Driver::Sqlite, support::sqlite(&unique())),
        };
        let ends = Ends::default();

        Self {
            driver,
            queue: connect(&url, &settings).await.with_hook(ends.clone()),
            database: Database::open(driver, &url),
            outbox: connect(&outbox_url, &settings).await,
            outbox_database: Database::open(outbox_driver, &outbox_url),
            ends,
        }
    }

    /// Returns the limit of a wait, which only a failing cell reaches.
    pub(super) fn patience(&self) -> Duration {
        Duration::from_secs(if self.driver == Driver::Sqs { 60 } else { 30 })
    }

    pub(super) fn has_paused_clock(&self) -> bool {
        self.driver == Driver::Memory
    }

    /// Returns whether a job can be found in its queue.
    pub(super) fn can_look_up(&self) -> bool {
        self.queue.capabilities().inspect == InspectCapability::Full
    }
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
        Driver::Memory => "memory://".into(),
        Driver::Sqlite => support::sqlite(&own),
        Driver::Postgres => url("GOQUEUE_TEST_POSTGRES_URL"),
        Driver::Mysql => url("GOQUEUE_TEST_MYSQL_URL"),
        Driver::Redis => url("GOQUEUE_TEST_REDIS_URL"),
        Driver::Sqs => {
            let state = url("GOQUEUE_TEST_POSTGRES_URL");
            settings += &format!("state.url = '{state}'\nfinished.url = '{state}'\n");
            support::sqs(&own, false)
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
            Driver::Memory | Driver::Redis | Driver::Sqs => None,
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
