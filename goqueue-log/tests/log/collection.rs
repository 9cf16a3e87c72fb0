//! Subscribers that end before their first regular collection.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::StreamExt;
use goqueue_core::driver::PageRequest;
use goqueue_log::{
    Log, LogBackend, MemoryLog, NewMessage, Subscription, SubscriptionConfig, TopicName,
};
use tokio::time::{sleep, timeout};

use crate::runtime::Faulty;

const SECOND: Duration = Duration::from_secs(1);
/// More than one call collects, and more keys than a subscriber leases.
const MANY: usize = 2_500;

/// Publishes to a topic that keeps no acked messages.
async fn publish(log: &Log, count: usize) {
    let (admin, topic) = (log.admin(), TopicName::new("orders").unwrap());
    admin.set_keep_acked(&topic, Duration::ZERO).await.unwrap();
    let messages = (0..count).map(|n| NewMessage::new("a", "{}", n.to_string()));
    log.publish("orders", messages).await.unwrap();
}

async fn subscribe(log: &Log, name: &str) -> Subscription {
    let config = SubscriptionConfig::new(name, "billing");
    log.subscribe("orders", config).await.unwrap()
}

async fn ack(deliveries: &mut Subscription, count: usize) {
    for _ in 0..count {
        deliveries.next().await.unwrap().ack().await.unwrap();
    }
}

async fn is_empty(log: &Log) -> bool {
    let (admin, topic) = (log.admin(), TopicName::new("orders").unwrap());
    let page = admin.messages(&topic, None, PageRequest::first(1)).await;
    page.unwrap().items.is_empty()
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_collects_when_it_is_closed_unless_its_group_is_new() {
    for is_new in [true, false] {
        let log = Log::new(MemoryLog::new());
        if !is_new {
            subscribe(&log, "s").await.close().await;
        }
        publish(&log, MANY).await;
        let mut deliveries = subscribe(&log, "s").await;
        ack(&mut deliveries, MANY).await;
        deliveries.close().await;
        assert_eq!(is_empty(&log).await, !is_new);
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_collects_when_it_is_dropped() {
    let log = Log::new(MemoryLog::new());
    subscribe(&log, "s").await.close().await;
    publish(&log, MANY).await;
    ack(&mut subscribe(&log, "s").await, MANY).await;
    sleep(SECOND).await;
    assert!(is_empty(&log).await);
}

#[test]
fn a_subscriber_collects_what_a_killed_one_has_left() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().unwrap()
    };
    let killed = runtime();
    let (log, _never_closed) = killed.block_on(async {
        let log = Log::new(MemoryLog::new());
        publish(&log, MANY).await;
        let mut deliveries = subscribe(&log, "a").await;
        ack(&mut deliveries, MANY).await;
        (log, deliveries)
    });
    drop(killed);
    runtime().block_on(async {
        assert!(!is_empty(&log).await);
        // The heartbeat of `a` is still alive, so `b` is not the first of its group.
        let _running = subscribe(&log, "b").await;
        sleep(SECOND).await;
        assert!(is_empty(&log).await);
    });
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_starts_can_read_messages_past_their_retention() {
    let log = Log::new(MemoryLog::new());
    subscribe(&log, "s").await.close().await;
    publish(&log, 50).await;
    sleep(SECOND * 120).await;
    let mut config = SubscriptionConfig::new("s", "billing");
    config.retention = Some(SECOND * 60);
    let mut deliveries = log.subscribe("orders", config).await.unwrap();
    timeout(SECOND * 5, ack(&mut deliveries, 50)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_last_collection_that_hangs_delays_the_close_by_two_seconds() {
    let backend = Faulty::new();
    let log = Log::from_shared(Arc::clone(&backend) as Arc<dyn LogBackend>);
    subscribe(&log, "s").await.close().await;
    let deliveries = subscribe(&log, "s").await;
    sleep(SECOND).await;
    backend.stuck_collections.store(1, Ordering::SeqCst);
    timeout(SECOND * 21 / 10, deliveries.close()).await.unwrap();
    assert_eq!(backend.stuck_collections.load(Ordering::SeqCst), 0);
}
