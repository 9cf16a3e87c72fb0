//! Creating the tables.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::Database;
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{self, Connection},
};
use tokio::time::sleep;

#[tokio::test(flavor = "multi_thread")]
async fn programs_that_start_at_the_same_time_create_the_tables_once() {
    for _ in 0..10 {
        let database = Database::new().await;
        let connects = (0..6).map(|_| {
            let config = database.config();
            tokio::spawn(async move { PostgresDriver::connect(&config).await.map(drop) })
        });
        for connected in connects.collect::<Vec<_>>() {
            connected.await.unwrap().unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_isolation_does_not_hide_tables_of_another_program() {
    let database = Database::new().await;
    let default = "SET default_transaction_isolation = 'repeatable read'";
    database
        .run(&format!("ALTER DATABASE {} {default}", database.name))
        .await;
    // Holds the lock of migrations until both programs wait for it.
    let mut first = database.connection().await;
    let lock = "SELECT pg_advisory_lock(7163384699739890)";
    sqlx::raw_sql(lock).execute(&mut first).await.unwrap();
    // Without the driver's session settings, as through a pooler.
    let connects = [(); 2].map(|()| {
        let config = database.config_with("[postgres]\npooler = true");
        tokio::spawn(async move { PostgresDriver::connect(&config).await.map(drop) })
    });
    let waiting = "SELECT COUNT(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
                   AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    while database.number(waiting).await < 2 {
        sleep(Duration::from_millis(20)).await;
    }
    first.close().await.unwrap();
    for connected in connects {
        connected.await.unwrap().unwrap();
    }
    database.drop().await;
}
