//! Calls in the program's own transaction whose future is dropped before it completes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    future::{Future, IntoFuture, poll_fn},
    pin::pin,
    task::Poll,
};

use crate::support::*;
use goqueue_core::{Enqueued, Job, Queue, driver::Driver};
use goqueue_log::{Log, NewMessage};
use goqueue_mysql::{
    log::{MysqlLog, PublishIn},
    sqlx::{self, MySqlPool},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

/// More polls than any call needs.
const ALL: usize = 400;

#[derive(Serialize, Deserialize)]
struct Ship {
    note: String,
}

impl Job for Ship {
    const NAME: &'static str = "order.ship";
    const QUEUE: &'static str = "q";
}

fn ship() -> Ship {
    Ship {
        note: "x".repeat(3_000),
    }
}

/// Polls a future `times` times, then drops it. Returns its output if it has completed.
async fn polled<F: Future>(times: usize, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut left = times;
    poll_fn(|context| {
        if left == 0 {
            return Poll::Ready(None);
        }
        left -= 1;
        future.as_mut().poll(context).map(Some)
    })
    .await
}

async fn shop(database: &Database) -> MySqlPool {
    database
        .run("CREATE TABLE orders (id BIGINT PRIMARY KEY) ENGINE=InnoDB")
        .await;
    database.pool().await
}

async fn orphans(database: &Database) -> i64 {
    database
        .number(
            "SELECT (SELECT COUNT(*) FROM goqueue_unique_keys k LEFT JOIN goqueue_jobs j ON j.id = k.id
                     WHERE j.id IS NULL AND k.taken_until > 0)
                  + (SELECT COUNT(*) FROM goqueue_jobs j LEFT JOIN goqueue_unique_keys k ON j.id = k.id
                     WHERE k.id IS NULL)
                  + (SELECT COUNT(*) FROM goqueue_jobs j LEFT JOIN goqueue_lane_jobs l ON j.seq = l.seq
                     WHERE l.seq IS NULL)",
        )
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enqueueing_dropped_at_any_moment_is_whole_or_refuses_the_commit() {
    let database = Database::new().await;
    let pool = shop(&database).await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let (mut given_up, mut refused) = (0, 0);
    for times in 0..ALL {
        // Makes sure that there is an idle connection.
        driver.ping().await.unwrap();
        let mut tx = pool.begin().await.unwrap();
        sqlx::query("INSERT INTO orders VALUES (?)")
            .bind(times as u64)
            .execute(&mut *tx)
            .await
            .unwrap();
        let key = format!("key-{times}");
        let job = queue.enqueue_in(&mut tx, ship()).unique_key(&key);
        let answer = polled(times, job.ordering_key("o").into_future()).await;
        let commit = timeout(HANG, tx.commit());
        let committed = commit.await.expect("the commit finishes").is_ok();
        let orders = format!("SELECT COUNT(*) FROM orders WHERE id = {times}");
        assert_eq!(
            database.number(&orders).await,
            i64::from(committed),
            "{times}"
        );
        assert_eq!(orphans(&database).await, 0, "dropped after {times} polls");
        match answer {
            Some(stored) => {
                stored.unwrap();
                assert!(committed);
                break;
            }
            None => {
                given_up += 1;
                refused += usize::from(!committed);
            }
        }
    }
    println!("{given_up} calls cancelled; {refused} commits failed");
    assert!((1..ALL - 1).contains(&given_up), "{given_up}");
    pool.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_after_a_dropped_one_fails_or_finds_it_whole() {
    let database = Database::new().await;
    let pool = shop(&database).await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    for times in 0..ALL {
        driver.ping().await.unwrap();
        let mut tx = pool.begin().await.unwrap();
        let (first, second) = (format!("first-{times}"), format!("second-{times}"));
        let job = queue.enqueue_in(&mut tx, ship()).unique_key(&first);
        let answer = polled(times, job.ordering_key("o").into_future()).await;
        let job = queue.enqueue_in(&mut tx, ship()).unique_key(&second);
        // Fails if it notices the dropped call.
        let _ = job.ordering_key("o").await;
        // A program that ignores the error must not store a part of a call.
        let commit = timeout(HANG, tx.commit());
        let _ = commit.await.expect("the commit finishes");
        assert_eq!(orphans(&database).await, 0, "dropped after {times} polls");
        if answer.is_some() {
            break;
        }
    }
    pool.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enqueueing_given_up_while_it_waits_leaves_the_key_to_others() {
    let database = Database::new().await;
    let pool = shop(&database).await;
    let queue = Queue::new(database.driver().await);
    let mut first = pool.begin().await.unwrap();
    let stored = queue.enqueue_in(&mut first, ship()).unique_key("k").await;
    assert!(!stored.unwrap().is_duplicate());

    let mut second = pool.begin().await.unwrap();
    let waits = queue.enqueue_in(&mut second, ship()).unique_key("k");
    tokio::select! {
        done = waits.into_future() => panic!("the key is locked: {done:?}"),
        () = database.until_running("ON DUPLICATE KEY") => {}
    }
    first.rollback().await.unwrap();
    let _ = second.commit().await;

    // No key without a job and no lock is left.
    let mut third = pool.begin().await.unwrap();
    let stored = queue.enqueue_in(&mut third, ship()).unique_key("k").await;
    assert!(matches!(stored.unwrap(), Enqueued::Stored(_)));
    third.commit().await.unwrap();
    assert_eq!(counts(&database.driver().await).await, (1, 0, 0, 0));
    pool.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publishing_dropped_at_any_moment_is_whole_or_refuses_the_commit() {
    const MESSAGES: i64 = 1_300;
    let database = Database::new().await;
    let pool = shop(&database).await;
    let log = Log::new(MysqlLog::connect(&database.config()).await.unwrap());
    let (mut given_up, mut refused) = (0, 0);
    for times in 0..ALL {
        let mut tx = pool.begin().await.unwrap();
        let messages = (0..MESSAGES).map(|n| {
            NewMessage::new(
                format!("{times}/{n}"),
                "x".repeat(100),
                format!("p{}", n % 3),
            )
        });
        let answer = polled(times, log.publish_in(&mut tx, "orders", messages)).await;
        let commit = timeout(HANG, tx.commit());
        let committed = commit.await.expect("the commit finishes").is_ok();
        let stored = database
            .number("SELECT COUNT(*) FROM goqueue_queue_messages")
            .await;
        assert!(
            stored == 0 || (stored == MESSAGES && committed),
            "{stored} messages, dropped after {times} polls"
        );
        if let Some(published) = answer {
            published.unwrap();
            assert_eq!(stored, MESSAGES);
            break;
        }
        database.run("DELETE FROM goqueue_queue_messages").await;
        given_up += 1;
        refused += usize::from(!committed);
    }
    println!("{given_up} calls cancelled; {refused} commits failed");
    assert!((1..ALL - 1).contains(&given_up), "{given_up}");
    pool.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_a_dropped_call_can_be_rolled_back_and_its_connection_used_again() {
    let database = Database::new().await;
    let options = database.options();
    let pool = sqlx::mysql::MySqlPoolOptions::new().max_connections(1);
    let pool = pool.connect_with(options).await.unwrap();
    let queue = Queue::new(database.driver().await);
    for times in 1..20 {
        let mut tx = pool.begin().await.unwrap();
        let job = queue.enqueue_in(&mut tx, ship()).unique_key("k");
        let _ = polled(times, job.into_future()).await;
        drop(tx);
        let one: i64 = sqlx::query_scalar("SELECT 1")
            .fetch_one(&pool)
            .await
            .unwrap();
        assert_eq!(one, 1);
    }
    assert_eq!(
        database.number("SELECT COUNT(*) FROM goqueue_jobs").await,
        0
    );
    pool.close().await;
    database.drop().await;
}
