//! Builds indexes on large tables that are in use. The indexes find jobs by id, group, priority
//! and tag, and list records.
//!
//! Such a build waits for all older transactions, which may take hours. Every statement works
//! without the indexes, so only `migrate` waits. An interrupted build leaves an invalid index,
//! which the next build replaces.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};
use tokio::time::{sleep, timeout};

use crate::{
    config::PostgresConfig,
    error::Fault,
    schema::{self, Location},
    servers::Servers,
    session::{self, Scope},
    sql,
};

pub(crate) const MISSING: &str = "an index is not built yet, so `status`, `cancel`, tags, groups or signals may read a whole \
     table, and scheduled jobs may lose their priority";
pub(crate) const FIX: &str = "run `goqueue migrate` as the owner of the tables, without a pooler";

/// The names and definitions, as in the migrations.
const INDEXES: [(&str, &str); 5] = [
    ("goqueue_jobs_ids", "goqueue_jobs (id)"),
    (
        "goqueue_jobs_groups",
        "goqueue_jobs (group_key, seq) WHERE group_key IS NOT NULL",
    ),
    ("goqueue_jobs_priorities", sql::PRIORITY_INDEX),
    ("goqueue_jobs_tags", sql!("parts/tag_index")),
    (
        "goqueue_records_listed",
        "goqueue_records (kind, id) WHERE expires_at IS NULL",
    ),
];

/// How often to ask whether the build of another program has ended.
const POLL: Duration = Duration::from_millis(500);

pub(crate) async fn exists(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<bool, Fault> {
    Ok(missing(connection, settings).await?.is_empty())
}

async fn missing(
    connection: &mut PgConnection,
    settings: &PostgresConfig,
) -> Result<Vec<(&'static str, &'static str)>, Fault> {
    let query = schema::set_local(settings.schema.as_deref()) + sql!("has_index");
    let mut missing = INDEXES.to_vec();
    for row in connection.fetch_all(AssertSqlSafe(query)).await? {
        let complete: String = row.try_get(0)?;
        missing.retain(|(name, _)| *name != complete);
    }

    Ok(missing)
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
    // Waiting for the lock in a statement would be a deadlock: the other build waits for that
    // statement.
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
    // The advisory lock below belongs to a session, so it would stay with one of the pooler's
    // connections.
    if settings.pooler {
        tracing::warn!("{MISSING}; {FIX}");
        return Ok(true);
    }

    let lock =
        "SELECT WHERE pg_try_advisory_lock(716338463, 'goqueue_jobs'::regclass::oid::integer)";
    if connection.fetch_all(lock).await?.is_empty() {
        return Ok(false);
    }

    // A later schema of the search path may have the index of another program.
    let found = Location::read(connection, settings)
        .await?
        .found
        .unwrap_or_default();

    for (name, definition) in missing(connection, settings).await? {
        tracing::info!(name, "building an index");
        for statement in [
            session::no_time_limits(Scope::Session),
            schema::qualified(&format!("DROP INDEX CONCURRENTLY IF EXISTS {name}"), &found),
            format!("CREATE INDEX CONCURRENTLY {name} ON {definition}"),
        ] {
            connection.execute(AssertSqlSafe(statement)).await?;
        }
    }

    Ok(true)
}
