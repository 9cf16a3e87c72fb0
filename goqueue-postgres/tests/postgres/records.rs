//! Deleting records, beside calls that write them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::driver::{
    Record, RecordKey, RecordWrite, StateStore, WriteCondition, WriteOutcome,
};
use goqueue_postgres::{PostgresDriver, sqlx::Executor};

use crate::support::*;

const ROWS: &str = "SELECT count(*) FROM goqueue_records WHERE kind = 'test'";

fn key(id: &str) -> RecordKey {
    RecordKey::new("test", id)
}

/// Returns the outcome, and the version that was written.
async fn write(
    driver: &PostgresDriver,
    id: &str,
    condition: WriteCondition,
) -> (WriteOutcome, u64) {
    let record = Record::new("value");
    let version = record.version;
    let mut write = RecordWrite::new(key(id), condition, Some(record));
    write.expires_in = Some(LEASE);
    (driver.write(vec![write]).await.unwrap()[0], version)
}

#[tokio::test]
async fn a_forgotten_record_leaves_no_row() {
    let database = Database::new().await;
    let driver = database.driver().await;
    for id in ["a", "b"] {
        write(&driver, id, WriteCondition::Absent).await;
    }

    driver.forget(vec![key("missing"), key("a")]).await.unwrap();
    assert_eq!(database.number(ROWS).await, 1);
    assert!(driver.read(vec![key("b")]).await.unwrap()[0].is_some());
    database.drop().await;
}

#[tokio::test]
async fn a_replaced_record_is_forgotten_and_can_be_stored_again() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let (_, version) = write(&driver, "a", WriteCondition::Absent).await;
    write(&driver, "a", WriteCondition::Version(version)).await;

    driver.forget(vec![key("a")]).await.unwrap();
    assert_eq!(database.number(ROWS).await, 0);
    assert!(driver.read(vec![key("a")]).await.unwrap()[0].is_none());

    let (outcome, _) = write(&driver, "a", WriteCondition::Absent).await;
    assert_eq!(outcome, WriteOutcome::Done);
    database.drop().await;
}

#[tokio::test]
async fn a_conditional_write_does_not_restore_a_record_that_is_being_forgotten() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let (_, version) = write(&driver, "a", WriteCondition::Absent).await;

    let mut other = database.connection().await;
    let delete = "BEGIN; DELETE FROM goqueue_records WHERE kind = 'test'";
    other.execute(delete).await.unwrap();
    let commit = async {
        database.until_blocked_by(&mut other).await;
        other.execute("COMMIT").await.unwrap();
    };

    let late = write(&driver, "a", WriteCondition::Version(version));
    let ((outcome, _), ()) = tokio::join!(late, commit);
    assert_eq!(outcome, WriteOutcome::Conflict);
    assert_eq!(database.number(ROWS).await, 0);
    database.drop().await;
}

#[tokio::test]
async fn a_record_that_is_being_written_is_forgotten_too() {
    let database = Database::new().await;
    let driver = database.driver().await;
    write(&driver, "a", WriteCondition::Absent).await;

    let mut other = database.connection().await;
    let change = "BEGIN; UPDATE goqueue_records SET version = 7 WHERE kind = 'test'";
    other.execute(change).await.unwrap();
    let commit = async {
        database.until_blocked_by(&mut other).await;
        other.execute("COMMIT").await.unwrap();
    };

    let (forgotten, ()) = tokio::join!(driver.forget(vec![key("a")]), commit);
    forgotten.unwrap();
    assert_eq!(database.number(ROWS).await, 0);
    database.drop().await;
}
