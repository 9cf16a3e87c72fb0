//! The notifications of transactions that store jobs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_postgres::sqlx::{AssertSqlSafe, Executor, PgConnection, postgres::PgListener};
use tokio::time::timeout;

use crate::support::*;

/// Begins a transaction with a job, and brings it to the point of its commit at which the trigger
/// has run.
pub(crate) async fn committing(database: &Database, queue: &str) -> PgConnection {
    let mut connection = database.connection().await;
    let insert = format!(
        "BEGIN; INSERT INTO goqueue_jobs (queue, body) VALUES ('{queue}', 'x'); SET CONSTRAINTS ALL IMMEDIATE"
    );
    connection.execute(AssertSqlSafe(insert)).await.unwrap();
    connection
}

#[tokio::test]
async fn only_two_of_the_transactions_that_commit_together_notify() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut listener = PgListener::connect(&database.url()).await.unwrap();
    listener.listen("goqueue").await.unwrap();
    let suffix = format!(" @{}", database.schema.as_ref().unwrap());
    let mut next = async || loop {
        let notification = timeout(HANG, listener.recv()).await.unwrap().unwrap();
        if let Some(queues) = notification.payload().strip_suffix(&suffix) {
            return queues.to_owned();
        }
    };
    // A transaction that stays open silences no other, and the driver's own push notifies once.
    let mut open = database.connection().await;
    let insert = "BEGIN; INSERT INTO goqueue_jobs (queue, body) VALUES ('late', 'x')";
    open.execute(insert).await.unwrap();
    push(&driver, vec![job("x")]).await;
    assert_eq!(next().await, "q");

    let mut all = Vec::new();
    for queue in ["a", "b", "c", "d"] {
        all.push(committing(&database, queue).await);
    }
    for connection in all.iter_mut().chain([&mut open]) {
        connection.execute("COMMIT").await.unwrap();
    }
    assert_eq!(
        [next().await, next().await, next().await],
        ["a", "*", "late"]
    );
    database.drop().await;
}

#[tokio::test]
async fn a_transaction_with_a_job_can_be_prepared() {
    let server = Server::with(&["-c", "max_prepared_transactions=1"]).await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    let mut connection = database.connection().await;
    for statement in [
        "BEGIN; INSERT INTO goqueue_jobs (queue, body) VALUES ('q', 'x')",
        "PREPARE TRANSACTION 'commit'",
        "COMMIT PREPARED 'commit'",
    ] {
        connection.execute(statement).await.unwrap();
    }
    assert_eq!(take(&driver, 9).await.len(), 1);
}
