//! One partition per order: many partitions, a steady stream of new ones, and many subscriptions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use crate::support::{log_harness::*, *};
use futures_util::{StreamExt, future::join_all};
use goqueue_log::{
    LogObserver, NewMessage, PartitionEvent, PartitionFigures, StoreCall, Subscription, TopicName,
};
use goqueue_mysql::{log::PublishIn, sqlx};
use tokio::{sync::watch, time::timeout};

/// Existing partitions of the topic, all of them fully read.
const OLD: usize = 1_000;
/// Partitions that are fully read but still leased when new ones arrive.
const RECENT: usize = 50;
const NEW: usize = 10;

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    fetches: usize,
    polls: usize,
    failures: usize,
}

/// Counts the calls of one log.
#[derive(Clone, Debug, Default)]
struct Calls(Arc<watch::Sender<Counts>>);

impl LogObserver for Calls {
    fn store_call(&self, call: &StoreCall) {
        self.0.send_modify(|counts| {
            counts.fetches += usize::from(call.operation == "fetch");
            counts.polls += usize::from(call.operation == "ready");
            counts.failures += usize::from(!call.is_ok);
        });
    }

    fn happened(&self, _: &PartitionEvent<'_>) {}

    fn stands(&self, _: &PartitionFigures<'_>) {}
}

/// Acks the next delivery and returns its partition.
async fn ack_next(subscription: &mut Subscription) -> String {
    let delivery = timeout(LOG_PATIENCE, subscription.next())
        .await
        .unwrap()
        .unwrap();
    let partition = delivery.message().partition.to_string();
    delivery.ack().await.unwrap();
    partition
}

/// Old partitions cost no call, and neither do those that are read but still leased.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_per_order_stays_fast() {
    let (database, calls) = (Database::new().await, Calls::default());
    let log = patient_log(&database).await.with_observer(calls.clone());
    let old: Vec<_> = ["", "billing"]
        .into_iter()
        .flat_map(|group| (0..OLD).map(move |n| format!("('orders', '{group}', 'old-{n}', 1, 1)")))
        .collect();
    let old = old.join(", ");
    database
        .run(&format!(
            "INSERT INTO goqueue_queue_offsets \
             (topic, consumer_group, partition_key, last_offset, done_offset) VALUES {old}"
        ))
        .await;
    let recent = (0..RECENT).map(|n| NewMessage::new("placed", "{}", format!("recent-{n}")));
    log.publish("orders", recent).await.unwrap();
    let mut config = patient_subscriber();
    config.partition_discovery_interval = Duration::from_millis(200);
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    for _ in 0..RECENT {
        ack_next(&mut deliveries).await;
    }
    for key in (0..NEW).map(|n| format!("new-{n}")) {
        let order = NewMessage::new("placed", "{}", &*key);
        log.publish("orders", [order]).await.unwrap();
        assert_eq!(ack_next(&mut deliveries).await, key);
    }
    let (topic, group) = (TopicName::new("orders").unwrap(), group("billing"));
    let leases = log.admin().leases(Some(&topic), Some(&group)).await;
    assert_eq!(leases.unwrap().len(), RECENT + NEW);

    let mut counts = calls.0.subscribe();
    let polls = counts.borrow().polls + 6;
    let polled = counts.wait_for(|counts| counts.polls >= polls);
    let counts = *timeout(LOG_PATIENCE, polled).await.unwrap().unwrap();
    // A partition may be fetched a few more times after its message.
    assert!(counts.fetches <= 5 * (RECENT + NEW), "{counts:?}");
    assert_eq!(counts.failures, 0);
    deliveries.close().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_can_have_far_more_subscriptions_than_connections() {
    let (database, calls) = (Database::new().await, Calls::default());
    let log = patient_log(&database).await.with_observer(calls.clone());
    let subscribe = async |n| {
        log.subscribe(format!("t{n}"), patient_subscriber())
            .await
            .unwrap()
    };
    let mut subscriptions = join_all((0..100).map(subscribe)).await;
    for n in (0..100).step_by(20) {
        let message = NewMessage::new("a", "{}", n.to_string());
        log.publish(format!("t{n}"), [message]).await.unwrap();
    }
    for n in (0..100).step_by(20) {
        assert_eq!(ack_next(&mut subscriptions[n]).await, n.to_string());
    }
    assert_eq!(calls.0.borrow().failures, 0);
    join_all(subscriptions.into_iter().map(Subscription::close)).await;
    database.drop().await;
}

/// Partitions share the calls of a subscription, but not their troubles.
#[tokio::test(flavor = "multi_thread")]
async fn a_locked_or_corrupt_partition_stops_no_other() {
    let database = Database::new().await;
    let log = patient_log(&database).await;
    let publish = async |id: &str, keys: &[&str]| {
        let messages: Vec<_> = keys
            .iter()
            .map(|key| NewMessage::new(id, "{}", *key))
            .collect();
        log.publish("orders", messages).await.unwrap();
    };
    publish("first", &["locked"]).await;
    let mut deliveries = log.subscribe("orders", patient_subscriber()).await.unwrap();
    ack_next(&mut deliveries).await;
    deliveries.close().await;

    publish("second", &["corrupt", "locked", "published to"]).await;
    database
        .run("UPDATE goqueue_queue_messages SET metadata = '{' WHERE partition_key = 'corrupt'")
        .await;
    let mut tx = database.pool().await.begin().await.unwrap();
    let lock = "SELECT 1 FROM goqueue_queue_offsets WHERE topic = 'orders' \
                AND consumer_group = 'billing' AND partition_key = 'locked' FOR UPDATE";
    sqlx::query(lock).execute(&mut *tx).await.unwrap();
    let third = NewMessage::new("third", "{}", "published to");
    log.publish_in(&mut tx, "orders", [third]).await.unwrap();
    let mut deliveries = log.subscribe("orders", patient_subscriber()).await.unwrap();
    assert_eq!(ack_next(&mut deliveries).await, "published to");
    tx.rollback().await.unwrap();
    assert_eq!(ack_next(&mut deliveries).await, "locked");
    deliveries.close().await;
    database.drop().await;
}
