//! Tests the log's use of the server: transactions, time zones and the commit order. Naive designs
//! run here too, and must fail.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use crate::support::{log_harness::*, *};
use goqueue_core::Config;
use goqueue_log::{
    Log, LogBackend, NewMessage, PartitionKey, Published, StartFrom, SubscriberName, TopicName,
    store::{
        Delivered, GroupPartition, LeaseRequest, PrefetchRequest, Receipt, Settled, Settlement,
        SubscriberId, Verdict,
    },
};
use goqueue_mysql::{
    MysqlDriver,
    log::{MysqlLog, PublishIn},
    sqlx::{self, AssertSqlSafe},
};
use tokio::time::{Instant, timeout};

const LEASE: Duration = Duration::from_secs(3600);

fn topic() -> TopicName {
    TopicName::new("orders").unwrap()
}

fn message(n: u32, partition: &str) -> NewMessage {
    NewMessage::new(n.to_string(), format!("payload {n}"), partition)
}

/// A manual subscriber of one group in one partition.
struct Reader {
    backend: Arc<dyn LogBackend>,
    at: GroupPartition,
    subscriber: SubscriberId,
    receipts: std::sync::atomic::AtomicU64,
}

impl Reader {
    async fn new(log: &Log, partition: &str) -> Self {
        let reader = Self {
            backend: Arc::clone(log.backend()),
            at: GroupPartition {
                topic: topic(),
                group: group("g"),
                partition: PartitionKey::new(partition).unwrap(),
            },
            subscriber: SubscriberId {
                name: SubscriberName::new("s").unwrap(),
                instance: 7,
            },
            receipts: 1.into(),
        };
        let (offsets, at) = (reader.backend.offsets(), &reader.at);
        offsets
            .register(&at.topic, &at.group, StartFrom::Beginning)
            .await
            .unwrap();
        let request = LeaseRequest {
            topic: topic(),
            group: group("g"),
            subscriber: reader.subscriber.clone(),
            partitions: vec![reader.at.partition.clone()],
            duration: LEASE,
        };
        let leases = reader.backend.leases();
        assert_eq!(leases.acquire(&request).await.unwrap().len(), 1);
        reader
    }

    async fn fetch(&self, max: usize) -> (Vec<Delivered>, Receipt) {
        let next = &self.receipts;
        let receipt = Receipt(next.fetch_add(1, std::sync::atomic::Ordering::Relaxed));
        let request =
            PrefetchRequest::of_partition(&self.at, &self.subscriber, max, LEASE, receipt);
        let fetched = self.backend.transactions().prefetch(&request).await;
        let fetched = fetched.unwrap().remove(0);
        assert!(!fetched.is_lease_lost);
        (fetched.messages, receipt)
    }

    async fn ack(&self, taken: &[Delivered], receipt: Receipt) {
        let settlements: Vec<_> = taken
            .iter()
            .map(|delivered| Settlement {
                partition: self.at.partition.clone(),
                offset: delivered.message.offset,
                receipt,
                verdict: Verdict::Ack,
            })
            .collect();
        let transactions = self.backend.transactions();
        let settle = transactions.settle(&self.at.topic, &self.at.group, &settlements);
        let settled = settle.await.unwrap();
        assert!(settled.iter().all(|settled| *settled == Settled::Done));
    }
}

fn offsets(taken: &[Delivered]) -> Vec<u64> {
    taken
        .iter()
        .map(|delivered| delivered.message.offset)
        .collect()
}

/// A naive table whose offsets are assigned before the commit, as an auto-increment column does.
#[tokio::test(flavor = "multi_thread")]
async fn a_naive_auto_increment_loses_what_is_committed_late_and_the_log_does_not() {
    let database = Database::new().await;
    database
        .run("CREATE TABLE naive (n BIGINT AUTO_INCREMENT PRIMARY KEY, body INT) ENGINE=InnoDB")
        .await;
    let pool = database.pool().await;
    let mut slow = pool.begin().await.unwrap();
    sqlx::query("INSERT INTO naive (body) VALUES (1)")
        .execute(&mut *slow)
        .await
        .unwrap();
    database.run("INSERT INTO naive (body) VALUES (2)").await;
    // A reader sees only the second row, acks it, and continues after it.
    let watermark = database.number("SELECT MAX(n) FROM naive").await;
    slow.commit().await.unwrap();
    let behind = format!("SELECT COUNT(*) FROM naive WHERE n > {watermark}");
    assert_eq!(
        database.number(&behind).await,
        0,
        "the naive design must lose a row"
    );
    assert_eq!(database.number("SELECT COUNT(*) FROM naive").await, 2);

    let log = patient_log(&database).await;
    let reader = Reader::new(&log, "p").await;
    let mut slow = pool.begin().await.unwrap();
    let published = log.publish_in(&mut slow, "orders", [message(1, "p")]).await;
    assert_eq!(published.unwrap(), [Published::Stored { offset: 1 }]);
    let fast = async {
        loop {
            match log.publish("orders", [message(2, "p")]).await {
                // A call waits for a lock for a limited time.
                Err(error) if error.is_transient() => {}
                published => break published,
            }
        }
    };
    tokio::pin!(fast);
    // For seconds, publishers to the partition wait, and readers do not skip the gap.
    assert!(timeout(Duration::from_secs(2), &mut fast).await.is_err());
    assert!(reader.fetch(10).await.0.is_empty());
    // Other partitions do not wait.
    let other = log.publish("orders", [message(3, "q")]).await.unwrap();
    assert_eq!(other, [Published::Stored { offset: 1 }]);
    slow.commit().await.unwrap();
    assert_eq!(
        timeout(LOG_PATIENCE, fast).await.unwrap().unwrap(),
        [Published::Stored { offset: 2 }]
    );
    let (taken, receipt) = reader.fetch(10).await;
    assert_eq!(offsets(&taken), [1, 2]);
    reader.ack(&taken, receipt).await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_publishes_with_its_own_rows_or_not_at_all() {
    let database = Database::new().await;
    database
        .run("CREATE TABLE bills (id INT PRIMARY KEY) ENGINE=InnoDB")
        .await;
    let (log, pool) = (patient_log(&database).await, database.pool().await);
    let reader = Reader::new(&log, "p").await;
    let mut tx = pool.begin().await.unwrap();
    sqlx::query("INSERT INTO bills VALUES (1)")
        .execute(&mut *tx)
        .await
        .unwrap();
    let many = (0..2_500).map(|n| message(n, "p"));
    let published = log.publish_in(&mut tx, "orders", many).await.unwrap();
    assert_eq!(published[2_499], Published::Stored { offset: 2_500 });
    tx.rollback().await.unwrap();
    assert!(reader.fetch(10).await.0.is_empty());

    // Neither the caller's isolation level nor the start of its transaction matters.
    let mut tx = pool.begin().await.unwrap();
    sqlx::query("SELECT COUNT(*) FROM bills")
        .execute(&mut *tx)
        .await
        .unwrap();
    log.publish("orders", [message(1, "p"), message(2, "p")])
        .await
        .unwrap();
    sqlx::query("INSERT INTO bills VALUES (2)")
        .execute(&mut *tx)
        .await
        .unwrap();
    let again = [message(2, "p"), message(3, "p"), message(3, "p")];
    let published = log.publish_in(&mut tx, "orders", again).await.unwrap();
    assert_eq!(
        published,
        [
            Published::Duplicate { offset: 2 },
            Published::Stored { offset: 3 },
            Published::Duplicate { offset: 3 }
        ]
    );
    tx.commit().await.unwrap();
    assert_eq!(offsets(&reader.fetch(10).await.0), [1, 2, 3]);
    assert_eq!(database.number("SELECT COUNT(*) FROM bills").await, 1);

    // A log of another driver is rejected.
    let mut tx = pool.begin().await.unwrap();
    let driver = MysqlDriver::connect(&database.config()).await.unwrap();
    let beside = Log::new(MysqlLog::beside(&driver));
    let published = beside
        .publish_in(&mut tx, "orders", [message(9, "q")])
        .await;
    assert!(matches!(
        published.unwrap()[..],
        [Published::Stored { offset: 1 }]
    ));
    tx.commit().await.unwrap();
    beside.close().await.unwrap();
    assert!(beside.publish("orders", [message(10, "q")]).await.is_err());
    goqueue_core::driver::Driver::ping(&driver).await.unwrap();
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_time_zone_changes_when_a_message_is_visible() {
    let database = Database::new().await;
    let options = database.options();
    for zone in ["+13:00", "-11:00"] {
        let pool = sqlx::mysql::MySqlPoolOptions::new()
            .after_connect(move |connection, _| {
                Box::pin(async move {
                    let text = format!("SET time_zone = '{zone}'");
                    sqlx::raw_sql(AssertSqlSafe(text))
                        .execute(connection)
                        .await?;
                    Ok(())
                })
            })
            .connect_with(options.clone())
            .await
            .unwrap();
        let log = Log::new(MysqlLog::with_pool(pool, &Config::default()).await.unwrap());
        let reader = Reader::new(&log, zone).await;
        let delay = Duration::from_millis(500);
        let since = Instant::now();
        log.publish_after("orders", [message(1, zone)], delay)
            .await
            .unwrap();
        log.publish("orders", [message(2, zone)]).await.unwrap();
        let hidden = [message(3, zone)];
        log.publish_after("orders", hidden, LEASE).await.unwrap();
        log.publish("orders", [message(4, zone)]).await.unwrap();
        let mut seen = Vec::new();
        while seen.len() < 3 {
            let (taken, receipt) = reader.fetch(10).await;
            seen.extend(offsets(&taken));
            assert!(!seen.contains(&1) || since.elapsed() >= delay, "too early");
            assert!(taken.iter().all(|delivered| delivered.attempt == 1));
            reader.ack(&taken, receipt).await;
            assert!(
                since.elapsed() < LOG_PATIENCE,
                "only {seen:?} were delivered"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        seen.sort_unstable();
        assert_eq!(seen, [1, 2, 4], "visible messages overtake invisible ones");
        log.close().await.unwrap();
    }
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_outlives_its_server() {
    let mut server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let log = Log::new(MysqlLog::connect(&database.config()).await.unwrap());
    log.publish("orders", (0..3).map(|n| message(n, "p")))
        .await
        .unwrap();
    let reader = Reader::new(&log, "p").await;
    let (taken, receipt) = reader.fetch(2).await;
    server.kill();
    let error = log.publish("orders", [message(3, "p")]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    server.resume().await;
    // The delivery is still valid, and so is everything else.
    reader.ack(&taken, receipt).await;
    let (taken, _) = reader.fetch(10).await;
    assert_eq!((offsets(&taken), taken[0].attempt), (vec![3], 1));
    assert_eq!(
        log.publish("orders", [message(3, "p")]).await.unwrap(),
        [Published::Stored { offset: 4 }]
    );
}
