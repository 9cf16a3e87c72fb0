//! The connections of the peers on SQL databases.

use std::time::Duration;

use sqlx::{
    PgPool, SqlitePool,
    postgres::PgPoolOptions,
    sqlite::{SqliteConnectOptions, SqlitePoolOptions},
};

use crate::harness::Outcome;

/// The size of a PostgreSQL pool.
pub(crate) const CONNECTIONS: u32 = 20;
/// How often a worker polls that cannot be notified.
pub(crate) const POLL: Duration = Duration::from_millis(10);

pub(crate) async fn postgres(url: &str) -> Outcome<PgPool> {
    let pool = PgPoolOptions::new().max_connections(CONNECTIONS);
    Ok(pool.test_before_acquire(false).connect(url).await?)
}

/// Opens a file whose commits wait for the disk, as those of goqueue do. It has one connection,
/// because writers that wait in the pool are faster than writers that sleep on the lock of the
/// file.
pub(crate) async fn sqlite(url: &str) -> Outcome<SqlitePool> {
    let options = url
        .parse::<SqliteConnectOptions>()?
        .create_if_missing(true)
        .pragma("journal_mode", "WAL")
        .pragma("synchronous", "FULL")
        .pragma("temp_store", "MEMORY")
        .pragma("cache_size", "64000");
    let pool = SqlitePoolOptions::new().max_connections(1);
    Ok(pool
        .test_before_acquire(false)
        .connect_with(options)
        .await?)
}
