//! Creating the tables.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{self, Connection},
};

#[tokio::test(flavor = "multi_thread")]
async fn programs_that_start_at_the_same_time_create_the_tables_once() {
    for _ in 0..2 {
        let database = Database::new().await;
        let connects = (0..6).map(|_| {
            let config = database.config();
            tokio::spawn(async move { PostgresDriver::connect(&config).await.map(drop) })
        });
        for connected in connects.collect::<Vec<_>>() {
            connected.await.unwrap().unwrap();
        }
        database.drop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_isolation_does_not_hide_tables_of_another_program() {
    let database = Database::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await;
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
        let config = database.config_with("pooler = true");
        tokio::spawn(async move { PostgresDriver::connect(&config).await.map(drop) })
    });
    let waiting = "SELECT COUNT(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
                   AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    until("both wait", async || database.number(waiting).await == 2).await;
    first.close().await.unwrap();
    for connected in connects {
        connected.await.unwrap().unwrap();
    }
    database.drop().await;
}

#[tokio::test]
async fn the_tables_stay_open_to_the_first_schema_version() {
    let database = Database::new().await;
    database.driver().await;
    assert_eq!(
        database
            .number("SELECT compatible_with FROM goqueue_schema")
            .await,
        1
    );
    database.drop().await;
}

#[tokio::test]
async fn a_version_that_a_dump_left_out_is_restored_or_named() {
    let database = Database::new().await;
    database
        .run(include_str!("../../migrations/0001_jobs.sql"))
        .await;
    // A dump of the first version, and then of the present one.
    for _ in 0..2 {
        database.run("DELETE FROM goqueue_schema").await;
        let refused = PostgresDriver::connect(&database.config_with("auto_migrate = false"))
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains("dump without data; run"),
            "{refused}"
        );
        let driver = database.driver().await;
        assert_eq!(
            database.number("SELECT version FROM goqueue_schema").await,
            10
        );
        push(&driver, vec![job("x")]).await;
        assert_eq!(take(&driver, 9).await.len(), 1);
    }
    database.drop().await;
}
