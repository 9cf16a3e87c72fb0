//! An open transaction of the program blocks only its own keys and partitions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{Job, Queue};
use goqueue_log::{Log, NewMessage, TopicName};
use goqueue_mysql::log::{MysqlLog, PublishIn};
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

/// More than there are connections in the driver's pool.
const CALLERS: usize = 30;
/// How long a caller waits.
const PATIENCE: Duration = Duration::from_millis(700);

#[derive(Serialize, Deserialize)]
struct Ship;

impl Job for Ship {
    const NAME: &'static str = "order.ship";
    const QUEUE: &'static str = "q";
}

fn message(id: &impl ToString, partition: &str) -> NewMessage {
    NewMessage::new(id.to_string(), "{}", partition)
}

/// Returns the number of the running statements in this database.
async fn connections(database: &Database) -> i64 {
    let text = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE db = '{}' AND info IS NOT NULL",
        database.name
    );
    database.number(&text).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_is_locked_holds_up_no_other() {
    let database = Database::new().await;
    let log = Log::new(MysqlLog::connect(&database.config()).await.unwrap());
    let pool = database.pool().await;
    log.publish("orders", [message(&0, "busy"), message(&0, "free")])
        .await
        .unwrap();
    let mut tx = pool.begin().await.unwrap();
    log.publish_in(&mut tx, "orders", [message(&1, "busy")])
        .await
        .unwrap();
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let log = log.clone();
        callers.spawn(async move {
            for n in 0..2 {
                let id = format!("{caller}/{n}");
                let publish = log.publish("orders", [message(&id, "busy")]);
                assert!(!matches!(timeout(PATIENCE, publish).await, Ok(Ok(_))));
            }
        });
    }
    sleep(PATIENCE / 2).await;
    for n in 1..4 {
        log.publish("orders", [message(&n, "free")]).await.unwrap();
        log.admin().topics().await.unwrap();
        let open = connections(&database).await;
        assert!(open < 10, "{open} statements occupy the pool of 10");
        sleep(PATIENCE / 3).await;
    }
    while let Some(done) = callers.join_next().await {
        done.unwrap();
    }
    tx.commit().await.unwrap();
    log.publish("orders", [message(&"last", "busy")])
        .await
        .unwrap();
    pool.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unique_key_that_is_locked_holds_up_no_other_job() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let pool = database.pool().await;
    let mut tx = pool.begin().await.unwrap();
    queue
        .enqueue_in(&mut tx, Ship)
        .unique_key("busy")
        .await
        .unwrap();
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let queue = queue.clone();
        callers.spawn(async move {
            for _ in 0..2 {
                let enqueue = queue.enqueue(Ship).unique_key("busy");
                assert!(!matches!(timeout(PATIENCE, enqueue).await, Ok(Ok(_))));
            }
        });
    }
    sleep(PATIENCE / 2).await;
    for _ in 1..4 {
        queue.enqueue(Ship).await.unwrap();
        queue.enqueue(Ship).unique_key("free").await.unwrap();
        for job in take(&driver, 9).await {
            ack(&driver, &job).await;
        }
        let open = connections(&database).await;
        assert!(open < 10, "{open} statements occupy the pool of 10");
        sleep(PATIENCE / 3).await;
    }
    while let Some(done) = callers.join_next().await {
        done.unwrap();
    }
    tx.commit().await.unwrap();
    assert!(
        queue
            .enqueue(Ship)
            .unique_key("busy")
            .await
            .unwrap()
            .is_duplicate()
    );
    pool.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_that_was_given_up_holds_up_nobody() {
    let database = Database::new().await;
    let log = Log::new(MysqlLog::connect(&database.config()).await.unwrap());
    let pool = database.pool().await;
    for partition in ["a", "busy", "z"] {
        log.publish("orders", [message(&0, partition)])
            .await
            .unwrap();
    }
    let mut tx = pool.begin().await.unwrap();
    log.publish_in(&mut tx, "orders", [message(&1, "busy")])
        .await
        .unwrap();
    let admin = log.admin();
    let topic = TopicName::new("orders").unwrap();
    let purge = timeout(PATIENCE, admin.purge_topic(&topic));
    assert!(purge.await.is_err(), "the partition is locked");
    log.publish("orders", [message(&1, "a"), message(&1, "z")])
        .await
        .unwrap();
    tx.commit().await.unwrap();
    admin.purge_topic(&topic).await.unwrap();
    pool.close().await;
    database.drop().await;
}
