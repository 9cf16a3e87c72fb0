//! The index `pending`, which finds the partitions of the log that need work.
//!
//! Migration 12 builds it. But Galera stops the writes of the whole cluster during a build, so on
//! Galera the index of a large table is left to `goqueue migrate`. The log works without the index.

use sqlx::MySqlConnection;

use crate::{error::Fault, id_index::is_galera, migrate::ask};

pub(crate) const MISSING: &str =
    "an index of the log is not built yet, so subscribers read all keys of their topic";

/// Returns whether a statement of a migration builds the index.
pub(crate) fn is_built_by(statement: &str) -> bool {
    statement.contains("ADD KEY pending ")
}

/// Returns whether the table exists without the index.
pub(crate) async fn is_missing(
    connection: &mut MySqlConnection,
    prefix: &str,
) -> Result<bool, Fault> {
    let query = format!(
        "SELECT COUNT(*) FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = DATABASE() \
         AND TABLE_NAME = '{prefix}_queue_offsets' HAVING MAX(INDEX_NAME = 'pending') = 0"
    );
    Ok(!ask(connection, &query).await?[0].rows.is_empty())
}

/// Returns whether a build would hold up the application.
pub(crate) async fn would_stop_writes(
    connection: &mut MySqlConnection,
    prefix: &str,
) -> Result<bool, Fault> {
    let beyond_small = format!("SELECT 1 FROM {prefix}_queue_offsets LIMIT 1 OFFSET 10000");
    Ok(is_galera(connection).await?
        && is_missing(connection, prefix).await?
        && !ask(connection, &beyond_small).await?[0].rows.is_empty())
}
