//! Many calls with the same unique keys at once.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{Job, JobOptions, Priority, Queue};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{Connection, Executor, PgConnection},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    set_ups::{own_database, pgbouncer},
    support::*,
};

#[derive(Serialize, Deserialize)]
struct Keyed(u32);

impl Job for Keyed {
    const NAME: &'static str = "keyed";
    const QUEUE: &'static str = "q";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = Some(self.0.to_string());
        options
    }
}

/// The transaction has the only connection of the pooler.
#[tokio::test]
async fn behind_pgbouncer_a_transaction_raises_jobs_without_a_second_connection() {
    let database = own_database().await;
    let settings = "pool_mode = transaction\ndefault_pool_size = 1\nignore_startup_parameters = extra_float_digits";
    let (_pooler, url) = pgbouncer(&database, settings).await;
    let config = config_of(&url, "[postgres]\npooler = true");
    let queue = Queue::new(PostgresDriver::connect(&config).await.unwrap());
    let job = |key, priority| queue.enqueue(Keyed(key)).priority(priority);
    for key in 0..40 {
        job(key, Priority::Low).await.unwrap();
    }
    let mut tx = PgConnection::connect(&url).await.unwrap();
    tx.execute("BEGIN; SAVEPOINT own").await.unwrap();
    job(40, Priority::Low).store_in(&mut tx).await.unwrap();
    // Waiting for the pooler would take five seconds for each call, which is more than `HANG` in all.
    let calls = async {
        for key in 0..=40 {
            let urgent = job(key, Priority::High).store_in(&mut tx);
            assert!(urgent.await.unwrap().is_duplicate());
        }
    };
    timeout(HANG, calls).await.unwrap();
    tx.execute("COMMIT").await.unwrap();
    let raised =
        r#"SELECT count(*) FROM goqueue_jobs WHERE substring(body FOR 11) = '{"route":"h'"#;
    until("all jobs are raised", async || {
        database.number(raised).await == 41
    })
    .await;
    database.drop().await;
}

#[tokio::test]
async fn a_transaction_raises_its_own_job_and_locks_no_other() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await);
    let job = |key, priority| queue.enqueue(Keyed(key)).priority(priority);
    let mut tx = database.connection().await;
    tx.execute("BEGIN").await.unwrap();
    job(1, Priority::Low).store_in(&mut tx).await.unwrap();
    // The writer of this job has a later id than the transaction, as a savepoint would.
    job(2, Priority::Low).await.unwrap();
    for key in [1, 2] {
        job(key, Priority::High).store_in(&mut tx).await.unwrap();
    }
    let unlocked =
        "SELECT count(*) FROM (SELECT FROM goqueue_jobs FOR NO KEY UPDATE SKIP LOCKED) AS job";
    assert_eq!(database.number(unlocked).await, 1);
    tx.execute("COMMIT").await.unwrap();
    let raised =
        r#"SELECT count(*) FROM goqueue_jobs WHERE substring(body FOR 11) = '{"route":"h'"#;
    assert_eq!(database.number(raised).await, 2);
    database.drop().await;
}
