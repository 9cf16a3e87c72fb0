//! Builds the index that finds jobs by id, while a large table is in use.
//!
//! Such a build waits for all older transactions, which may take hours. Every statement works without the
//! index, so only `migrate` waits for it. An interrupted build leaves an invalid index, which the next one replaces.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};
use tokio::time::{sleep, timeout};

use crate::{
    config::PostgresConfig,
    error::Fault,
    schema::{self, Location},
    servers::Servers,
};

pub(crate) const MISSING: &str =
    "the index of job ids is not built yet, so `status` and `cancel` read all jobs";
pub(crate) const FIX: &str = "run `goqueue migrate` as the owner of the tables, without a pooler";

/// How often to ask whether the build of another program has ended.
const POLL: Duration = Duration::from_millis(500);

pub(crate) async fn exists(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<bool, Fault> {
    let query = schema::set_local(settings.schema.as_deref()) + sql!("has_index");
    Ok(!connection.fetch_all(AssertSqlSafe(query)).await?.is_empty())
}

/// Starts a build in the background if the index is missing and the settings allow it.
pub(crate) async fn start(
    connection: &mut PgConnection,
    servers: Servers,
    settings: &PostgresConfig,
) {
    if !settings.auto_migrate {
        return;
    }
    let exists = timeout(settings.answer_timeout, exists(connection, settings));
    if !matches!(exists.await, Ok(Ok(false))) {
        return;
    }
    let settings = settings.clone();
    tokio::spawn(async move {
        let built = async {
            let mut connection = servers.dial(settings.acquire_timeout).await?;
            try_build(&mut connection, &settings).await?;
            connection.close().await.map_err(Fault::from)
        };
        if let Err(error) = built.await {
            tracing::warn!(%error, "{MISSING}; {FIX}");
        }
    });
}

/// Builds the index if it is missing. The connection has to be closed afterwards.
pub(crate) async fn build(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<(), Fault> {
    // Waiting for the lock in a statement would be a deadlock: the other build waits for that statement.
    while !exists(connection, settings).await? && !try_build(connection, settings).await? {
        sleep(POLL).await;
    }
    Ok(())
}

/// Returns false if another program is building the index.
async fn try_build(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<bool, Fault> {
    // The lock would stay with one of the pooler's connections.
    if settings.pooler {
        tracing::warn!("{MISSING}; {FIX}");
        return Ok(true);
    }
    let lock =
        "SELECT WHERE pg_try_advisory_lock(716338463, 'goqueue_jobs'::regclass::oid::integer)";
    if connection.fetch_all(lock).await?.is_empty() {
        return Ok(false);
    }
    if exists(connection, settings).await? {
        return Ok(true);
    }
    tracing::info!("building the index of job ids");
    // A later schema of the search path may have the index of another program.
    let found = Location::read(connection, settings).await?.found;
    let drop = "DROP INDEX CONCURRENTLY IF EXISTS goqueue_jobs_ids";
    for statement in [
        "SET lock_timeout = 0; SET statement_timeout = 0".into(),
        schema::qualified(drop, &found.unwrap_or_default()),
        "CREATE INDEX CONCURRENTLY goqueue_jobs_ids ON goqueue_jobs (id)".into(),
    ] {
        connection.execute(AssertSqlSafe(statement)).await?;
    }
    Ok(true)
}
