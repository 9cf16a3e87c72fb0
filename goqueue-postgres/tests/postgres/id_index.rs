//! Building the index of ids on a table that is in use.

use goqueue_core::driver::{Inspect, diagnose, migrate};
use goqueue_postgres::sqlx::Executor;

use crate::support::*;

#[tokio::test]
async fn a_build_blocks_no_call_and_is_repeated_after_an_interruption() {
    // A database, since a build waits for the transactions of all its schemas.
    let database = Database::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await;
    let config = database.config();
    database.driver().await;
    let definitions =
        "SELECT sum(hashtext(indexdef)) FROM pg_indexes WHERE tablename = 'goqueue_jobs'";
    let as_migrated = database.number(definitions).await;
    let large_and_old = "DROP INDEX goqueue_jobs_ids, goqueue_jobs_groups, goqueue_jobs_priorities, goqueue_jobs_tags;
        UPDATE goqueue_schema SET version = 4;
        INSERT INTO goqueue_jobs (queue, body) SELECT 'other', repeat('x', 1500)::bytea FROM generate_series(1, 700)";
    database.run(large_and_old).await;
    let mut backup = database.connection().await;
    let snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    backup.execute(snapshot).await.unwrap();

    let (driver, job) = (database.driver().await, job("meanwhile"));
    database.until_blocked_by(&mut backup).await;
    push(&driver, vec![job.clone()]).await;
    assert_eq!(take(&driver, 9).await.len(), 1);
    assert!(driver.job(&job.queue, job.id).await.unwrap().is_some());

    let interrupt = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_progress_create_index
        WHERE datname = current_database()";
    assert_eq!(database.run(interrupt).await.len(), 1);
    drop(backup);
    let is_missing = async || {
        let findings = diagnose(&config).await.unwrap();
        findings.iter().any(|finding| finding.check == "index")
    };
    assert!(is_missing().await);
    tokio::try_join!(migrate(&config), migrate(&config)).unwrap();
    assert!(!is_missing().await);
    assert_eq!(database.number(definitions).await, as_migrated);
    database.drop().await;
}

#[tokio::test]
async fn a_migration_that_waits_for_the_table_lets_others_through() {
    let database = Database::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await;
    let (driver, config) = (database.driver().await, database.config());
    database.run("UPDATE goqueue_schema SET version = 4").await;
    let mut open = database.connection().await;
    open.execute("BEGIN; DELETE FROM goqueue_jobs")
        .await
        .unwrap();
    let (migrated, ()) = tokio::join!(migrate(&config), async {
        database.until_blocked_by(&mut open).await;
        push(&driver, vec![job("meanwhile")]).await;
        open.execute("COMMIT").await.unwrap();
    });
    assert_eq!(migrated.unwrap().from, 4);
    database.drop().await;
}

#[tokio::test]
async fn the_index_of_a_few_records_does_not_stop_a_start() {
    let database = Database::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await;
    database.driver().await;
    database
        .run("DROP INDEX goqueue_records_listed; UPDATE goqueue_schema SET version = 7")
        .await;
    let mut open = database.connection().await;
    open.execute("BEGIN; DELETE FROM goqueue_records")
        .await
        .unwrap();

    let driver = database.driver().await;
    push(&driver, vec![job("meanwhile")]).await;
    assert_eq!(take(&driver, 9).await.len(), 1);
    open.execute("COMMIT").await.unwrap();
    let built = "SELECT count(*) FROM pg_index WHERE indexrelid = to_regclass('goqueue_records_listed') AND indisvalid";
    until("the index is built", async || {
        database.number(built).await == 1
    })
    .await;
    database.drop().await;
}
