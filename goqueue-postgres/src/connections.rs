//! The driver's own connections, and how statements run on them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::FutureExt;
use goqueue_core::{
    Error, Result,
    driver::{Finding, Gate},
    retry::TransientBackoff,
};
use goqueue_sql::{Connector, KeyPermits, Pool, Pooled, RowKey};
use sqlx::{
    AssertSqlSafe, Connection, PgConnection, Postgres,
    postgres::{PgArguments, PgRow},
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    config::PostgresConfig, driver::NAME, error::Fault, id_index, migrate, sequences,
    servers::Servers, sql::ADVANCE_SEQUENCES,
};

/// How often a statement is repeated after a deadlock or another conflict with a concurrent one.
const MAX_CONFLICTS: usize = 10;

/// A statement with its parameters.
pub(crate) type Query = sqlx::query::Query<'static, Postgres, PgArguments>;

/// Creates a statement that is planned each time, for the size that the tables have now. The
/// frequent statements are prepared instead, and written so that a plan for empty tables is good
/// for large ones as well.
pub(crate) fn rare(statement: &'static str) -> Query {
    sqlx::query(statement).persistent(false)
}

struct Dialer {
    servers: Servers,
    schema: Option<String>,
    wait: Duration,
    answer_timeout: Duration,
}

impl Connector for Dialer {
    type Connection = PgConnection;
    type Error = Fault;

    async fn connect(&self) -> Result<PgConnection, Fault> {
        let mut connection = self.servers.dial(self.wait).await?;

        let advance = sequences::advance(&mut connection, self.schema.as_deref());
        timeout(self.answer_timeout, advance)
            .await
            .map_err(|_| Fault::Silent(self.answer_timeout))??;

        Ok(connection)
    }

    fn is_full(fault: &Fault) -> bool {
        fault.is_full()
    }

    async fn ping(connection: &mut PgConnection) -> bool {
        connection.ping().await.is_ok()
    }

    async fn close(connection: PgConnection) {
        let _ = connection.close().await;
    }
}

#[derive(Debug)]
pub(crate) struct Connections {
    pool: Pool<Dialer>,
    key_permits: Arc<KeyPermits>,
    servers: Servers,
    settings: PostgresConfig,
    gate: Gate,
}

impl Connections {
    /// Opens the first connection, and checks or migrates the tables.
    pub(crate) async fn open(servers: Servers, settings: PostgresConfig) -> Result<Self> {
        let wait = settings.acquire_timeout;
        let this = Self {
            pool: Pool::new(
                Dialer {
                    servers: servers.clone(),
                    schema: settings.schema.clone(),
                    wait,
                    answer_timeout: settings.answer_timeout,
                },
                settings.pool_limits(),
            ),
            key_permits: Arc::default(),
            servers: servers.clone(),
            gate: Gate::new(NAME),
            settings,
        };

        let mut first = this
            .acquire(wait)
            .await
            .map_err(|fault| fault.during("connect"))?;
        migrate::prepare(first.connection(), &this.settings).await?;

        let settings = servers.effective(&this.settings);
        id_index::start(first.connection(), servers, &settings).await;

        this.pool.release(first);
        Ok(this)
    }

    /// Runs one statement in a transaction of its own, and returns its rows. `operation` is a verb
    /// for errors.
    pub(crate) async fn rows(
        &self,
        operation: &'static str,
        query: impl Fn() -> Query,
    ) -> Result<Vec<PgRow>> {
        let _pass = self.gate.enter()?;
        let rows = self.run_until_decided(query).await;
        rows.map_err(|fault| fault.during(operation))
    }

    /// Like [`rows`](Self::rows), but returns no rows if the statement has timed out waiting for a
    /// lock.
    pub(crate) async fn rows_unless_locked(
        &self,
        operation: &'static str,
        query: impl Fn() -> Query,
    ) -> Result<Vec<PgRow>> {
        let _pass = self.gate.enter()?;
        match self.run_until_decided(query).await {
            Err(fault) if fault.is_lock_timeout() => Ok(Vec::new()),
            rows => rows.map_err(|fault| fault.during(operation)),
        }
    }

    /// Runs a statement that may wait for the keys of an open transaction. `query` gets the lock
    /// timeout that replaces the session's.
    ///
    /// A call waits on the server only if it has the permits of its keys (`KeyPermits`) and a
    /// permit of the pool. A call without them first tries without waiting: most keys are not
    /// locked, and calls that queued for the permits of one key would each take a round trip.
    pub(crate) async fn rows_taking_keys(
        &self,
        keys: BTreeSet<RowKey>,
        query: impl Fn(Option<&'static str>) -> Query,
    ) -> Result<Vec<PgRow>> {
        let _pass = self.gate.enter()?;
        let give_up = Instant::now() + self.lock_limit();
        let mut backoff = TransientBackoff::new();
        let mut held = self.key_permits.acquire(keys.clone()).now_or_never();

        loop {
            let permit = held.as_ref().and_then(|_| self.pool.permit_to_wait());
            let short = permit.is_none().then_some("1ms");
            match self.run_until_decided(|| query(short)).await {
                Err(fault) if fault.is_lock_timeout() && Instant::now() < give_up => drop(permit),
                done => return done.map_err(|fault| fault.during("push")),
            }

            if held.is_some() {
                sleep(backoff.next_pause()).await;
            } else {
                let permits = self.key_permits.acquire(keys.clone());
                held = timeout_at(give_up, permits).await.ok();
            }
        }
    }

    /// Runs a statement. Retries after a conflict, and once with a new login if the server denies
    /// access.
    async fn run_until_decided(&self, query: impl Fn() -> Query) -> Result<Vec<PgRow>, Fault> {
        let mut conflicts = 0;
        let mut was_denied = false;

        loop {
            match self.run(query(), self.settings.acquire_timeout).await {
                Err(fault) if fault.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
                Err(fault) if self.servers.needs_new_login(&fault) && !was_denied => {
                    was_denied = true;
                }
                done => return done,
            }
        }
    }

    /// Returns whether a statement may have to wait for a connection. A pooler may have given all
    /// of its connections to the program's transactions, which the driver cannot see.
    pub(crate) fn may_lack_connection(&self) -> bool {
        self.servers.is_pooled() || self.pool.is_exhausted()
    }

    /// Runs a query if a connection is free. Returns `None` otherwise, and after an error.
    pub(crate) async fn spare_rows(&self, query: Query) -> Option<Vec<PgRow>> {
        let _pass = self.gate.enter().ok()?;
        let rows = self.run(query, Duration::ZERO).await;
        rows.inspect_err(
            |error| tracing::debug!(%error, "failed to run a statement beside a transaction"),
        )
        .ok()
    }

    fn lock_limit(&self) -> Duration {
        Duration::from_millis(self.settings.lock_timeout() as u64)
    }

    pub(crate) fn schema(&self) -> Option<&str> {
        self.settings.schema.as_deref()
    }

    /// Returns why the server refuses new jobs, if it does.
    pub(crate) async fn check_writes(&self) -> Result<Option<Finding>> {
        let _pass = self.gate.enter()?;
        match self
            .run_until_decided(|| rare(crate::writes::TRY_INSERT))
            .await
        {
            Err(fault) if !fault.is_denial() => match crate::writes::refusal(&fault) {
                Some(refusal) => Ok(Some(refusal)),
                None => Err(fault.during("try a write")),
            },
            _ => Ok(None),
        }
    }

    /// Advances the sequences if a pooler may have switched to another server.
    pub(crate) async fn advance_sequences(&self) -> Result<()> {
        if self.servers.is_pooled() {
            self.rows("maintain", || rare(ADVANCE_SEQUENCES)).await?;
        }
        Ok(())
    }

    async fn run(&self, query: Query, wait: Duration) -> Result<Vec<PgRow>, Fault> {
        let mut pooled = self.acquire(wait).await?;
        let connection = pooled.connection();

        let answer = timeout(self.settings.answer_timeout, async {
            if !self.servers.is_pooled() {
                return query.fetch_all(connection).await;
            }

            // The pooler may send each transaction to another server connection, which does not
            // know the statements that were prepared on this one.
            let begin = AssertSqlSafe(self.servers.session().begin());
            let mut tx = connection.begin_with(begin).await?;
            let rows = query.persistent(false).fetch_all(&mut *tx).await;

            match &rows {
                Ok(_) => tx.commit().await?,
                // Dropping the transaction would only roll back at the next use, and occupy a
                // connection of the server until then.
                Err(_) => drop(tx.rollback().await),
            }
            rows
        });

        let answer = match answer.await {
            Ok(answer) => answer.map_err(Fault::from),
            Err(_) => Err(Fault::Silent(self.settings.answer_timeout)),
        };

        if let Err(fault) = &answer
            && self.servers.needs_new_login(fault)
        {
            self.pool.renew(&mut pooled);
        }

        if answer.as_ref().err().is_none_or(Fault::keeps_connection) {
            self.pool.release(pooled);
        } else {
            self.pool.discard_all();
        }

        answer
    }

    async fn acquire(&self, wait: Duration) -> Result<Pooled<Dialer>, Fault> {
        let max = self.settings.max_connections;
        let pooled = self.pool.acquire(wait).await?;
        pooled.ok_or(Fault::PoolExhausted { max, wait })
    }

    /// Rejects new calls, waits for those in flight, and closes all connections.
    pub(crate) async fn close(&self) {
        self.gate.close().await;
        self.pool.close().await;
    }
}

/// Returns a column of a row.
pub(crate) fn column<'r, T>(row: &'r PgRow, name: &str) -> Result<T>
where
    T: sqlx::Decode<'r, Postgres> + sqlx::Type<Postgres>,
{
    let value = sqlx::Row::try_get(row, name);
    value.map_err(|error: sqlx::Error| -> Error { Fault::from(error).during("read a row") })
}
