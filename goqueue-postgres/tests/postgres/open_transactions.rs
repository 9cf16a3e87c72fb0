//! An open transaction beside workers and other callers, at moments that only PostgreSQL has.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{
    BoxError, Enqueued, Queue, async_trait,
    driver::{Reserved, Verdict},
    transaction::{SqlClient, Statement},
};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{Executor, PgConnection},
};
use tokio::time::timeout;

use crate::{clients::Client, support::*, transactions::Note};

const SNAPSHOTS: [&str; 2] = [
    "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1",
    "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1",
];
/// The statements before the first pin: the isolation level, the savepoint and the insert.
const FIRST_PIN: usize = 3;

#[tokio::test]
async fn calls_that_wait_for_a_key_leave_connections_for_other_jobs() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let note = || queue.enqueue(Note(String::new())).queue("q");
    let mut tx = database.connection().await;
    tx.execute("BEGIN").await.unwrap();
    let holder = note().unique_key("k").store_in(&mut tx).await.unwrap().id();
    let crowd = join_all((0..30).map(|_| note().unique_key("k").into_future()));
    let others = async {
        database.until_blocked_by(&mut tx).await;
        for _ in 0..3 {
            let other = note().await.unwrap().id();
            let jobs = take(&driver, 9).await;
            assert_eq!(jobs[0].lease.id, other);
            settle(&driver, &jobs, Verdict::Ack).await;
        }
        tx.execute("COMMIT").await.unwrap();
    };
    let both = timeout(HANG, async { tokio::join!(crowd, others) });
    for enqueued in both.await.unwrap().0 {
        assert_eq!(enqueued.unwrap(), Enqueued::Duplicate(holder));
    }
    database.drop().await;
}

/// Acts as a worker between the statements of the caller.
struct Racing<'a> {
    client: Client<'a>,
    driver: &'a PostgresDriver,
    worker: &'a mut PgConnection,
    sent: usize,
    claims_before: usize,
    ends_before: usize,
    running: Vec<Reserved>,
    has_ended: bool,
}

#[async_trait]
impl SqlClient for Racing<'_> {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>, BoxError> {
        if self.sent == self.claims_before {
            self.running = take(self.driver, 1).await;
        }
        if self.sent == self.ends_before {
            let end = "DELETE FROM goqueue_jobs WHERE seq IN (SELECT seq FROM goqueue_jobs FOR UPDATE SKIP LOCKED)";
            self.has_ended = self.worker.execute(end).await?.rows_affected() == 1;
        }
        self.sent += 1;
        self.client.run(statement).await
    }
}

/// Enqueues a duplicate while its holder is claimed, and perhaps ends, before each of the
/// statements in turn.
async fn race(hold: Duration, ends: bool) {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let mut tx = database.connection().await;
    let mut worker = database.connection().await;
    for begin in SNAPSHOTS {
        for moment in 0.. {
            let note = || {
                let note = queue.enqueue(Note(String::new())).queue("q");
                let note = note.unique_key(format!("{}-{moment}", begin.len()));
                if hold.is_zero() {
                    note
                } else {
                    note.unique_for(hold)
                }
            };
            let holder = note().await.unwrap().id();
            tx.execute(begin).await.unwrap();
            let mut racing = Racing {
                client: Client(&mut tx),
                driver: &driver,
                worker: &mut worker,
                sent: 0,
                claims_before: if ends { 0 } else { moment },
                ends_before: if ends { moment } else { usize::MAX },
                running: Vec::new(),
                has_ended: false,
            };
            let enqueued = note().store_in(&mut racing).await.unwrap();
            let Racing {
                sent,
                running,
                has_ended,
                ..
            } = racing;
            if !has_ended || !hold.is_zero() {
                assert_eq!(enqueued, Enqueued::Duplicate(holder), "{begin}, {moment}");
            } else if moment <= FIRST_PIN {
                assert!(!enqueued.is_duplicate(), "{begin}, {moment}");
            }
            // A worker that claims the job after the pin postpones it instead.
            if moment <= FIRST_PIN {
                let ack = timeout(HANG, settle(&driver, &running, Verdict::Ack));
                ack.await.expect("the transaction blocks no ack");
            }
            tx.execute("COMMIT").await.unwrap();
            let left = worker.execute("DELETE FROM goqueue_jobs").await.unwrap();
            if moment <= FIRST_PIN {
                assert_eq!(left.rows_affected(), u64::from(!enqueued.is_duplicate()));
            }
            if moment >= sent {
                break;
            }
        }
    }
    database.drop().await;
}

#[tokio::test]
async fn a_holder_that_ends_during_a_call_does_not_fail_it() {
    race(Duration::ZERO, true).await;
    race(LEASE, true).await;
}

#[tokio::test]
async fn a_holder_that_starts_after_the_snapshot_is_acknowledged_at_once() {
    race(Duration::ZERO, false).await;
}
