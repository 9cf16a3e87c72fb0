//! Programs that read a subscription in other ways than one message after the other.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use goqueue_core::driver::PageRequest;
use goqueue_log::{
    Delivery, Log, MemoryLog, NewMessage, Subscription, SubscriptionConfig, TopicName,
};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

async fn orders(count: usize) -> Log {
    let log = Log::new(MemoryLog::new());
    let messages = (0..count).map(|n| NewMessage::new("a", "{}", n.to_string()));
    log.publish("orders", messages).await.unwrap();
    log
}

async fn subscribe(log: &Log, name: &str) -> Subscription {
    let config = SubscriptionConfig::new(name, "billing");
    log.subscribe("orders", config).await.unwrap()
}

/// Returns a subscription with five messages that were delivered together and timed out twice.
async fn before_the_last_attempts() -> Subscription {
    let mut deliveries = subscribe(&orders(5).await, "s").await;
    for attempt in 1..=2 {
        let taken: Vec<_> = deliveries.by_ref().take(5).collect().await;
        assert!(taken.iter().all(|delivery| delivery.attempt() == attempt));
    }
    deliveries
}

#[tokio::test(start_paused = true)]
async fn a_message_that_may_have_crashed_its_consumer_has_its_last_attempt_alone() {
    let mut deliveries = before_the_last_attempts().await;
    for _ in 0..3 {
        let alone = deliveries.next().await.unwrap();
        assert!(alone.is_last_attempt());
        assert!(timeout(SECOND * 5, deliveries.next()).await.is_err());
        alone.ack().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_that_collects_deliveries_gets_last_attempts_in_time() {
    let mut chunks = before_the_last_attempts().await.chunks(5);
    for delivery in chunks.next().await.unwrap() {
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_next_spends_no_attempt() {
    let log = orders(1).await;
    let mut deliveries = subscribe(&log, "s").await;
    sleep(SECOND).await;
    assert!(deliveries.next().now_or_never().is_none());
    sleep(SECOND).await;
    deliveries.close().await;
    assert_eq!(
        subscribe(&log, "t").await.next().await.unwrap().attempt(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_extends_its_delivery_keeps_its_share() {
    let log = orders(4).await;
    let mut slow = subscribe(&log, "slow").await;
    let long = slow.next().await.unwrap();
    long.extend(SECOND * 600).await.unwrap();
    let other = subscribe(&log, "other").await.then(Delivery::ack);
    assert_eq!(other.take_until(sleep(SECOND * 100)).count().await, 3);
    let leases = log.admin().leases(None, None).await.unwrap();
    let own = leases
        .iter()
        .find(|lease| lease.at.partition == long.message().partition);
    assert_eq!(own.unwrap().subscriber.name.as_str(), "slow");
    long.ack().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_keys_drains_within_the_bound_and_without_pauses() {
    let log = orders(20_000).await;
    let (mut deliveries, since) = (subscribe(&log, "s").await, Instant::now());
    for n in 0..20_000 {
        deliveries.next().await.unwrap().ack().await.unwrap();
        if n % 100 == 0 {
            assert!(log.admin().leases(None, None).await.unwrap().len() <= 1_000);
        }
    }
    assert!(since.elapsed() < SECOND, "{:?}", since.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_that_was_full_shares_with_a_fast_one() {
    let log = orders(2_500).await;
    let slow = subscribe(&log, "slow").await.for_each(|delivery| async {
        sleep(SECOND).await;
        delivery.ack().await.unwrap();
    });
    tokio::spawn(slow);
    sleep(SECOND * 5).await;
    let fast = subscribe(&log, "fast").await.then(Delivery::ack);
    let done = fast.take_until(sleep(SECOND * 30)).count().await;
    assert!(done > 2_300, "{done}");
}

#[tokio::test(start_paused = true)]
async fn messages_that_timed_out_once_still_come_in_chunks() {
    let mut chunks = subscribe(&orders(200).await, "s").await.ready_chunks(200);
    for attempt in 1..=2 {
        let chunk = chunks.next().await.unwrap();
        assert_eq!((chunk.len(), chunk[199].attempt()), (200, attempt));
    }
}

#[tokio::test(start_paused = true)]
async fn last_attempts_that_go_alone_leave_time_for_other_keys() {
    let log = orders(200).await;
    let mut deliveries = subscribe(&log, "s").await;
    deliveries.by_ref().take(400).count().await;
    sleep(SECOND * 61).await;
    let new = (0..500).map(|n| NewMessage::new("new", "{}", format!("new-{n}")));
    log.publish("orders", new).await.unwrap();
    let handled = deliveries.map(async |delivery| {
        sleep(SECOND).await;
        let attempt = delivery.attempt();
        delivery.ack().await.unwrap();
        attempt
    });
    let handled = handled.buffer_unordered(64).take_until(sleep(SECOND * 30));
    let attempts: Vec<_> = handled.collect().await;
    assert_eq!(
        attempts.iter().filter(|attempt| **attempt == 1).count(),
        500
    );
    assert!(attempts.contains(&3));
}

#[tokio::test(start_paused = true)]
async fn concurrency_returns_after_a_few_last_attempts_have_succeeded() {
    let mut deliveries = subscribe(&orders(150).await, "s").await;
    deliveries.by_ref().take(300).count().await;
    sleep(SECOND * 61).await;
    let handled = deliveries.map(async |delivery| {
        sleep(SECOND / 2).await;
        assert!(delivery.is_last_attempt());
        delivery.ack().await.unwrap();
    });
    let handled = handled.buffer_unordered(100).take_until(sleep(SECOND * 7));
    assert_eq!(handled.count().await, 150);
}

#[tokio::test(start_paused = true)]
async fn only_the_message_that_crashes_its_consumer_dies_among_many_last_attempts() {
    let backend = format!("memory://{}", line!());
    let log = Log::connect_url(&backend).await.unwrap();
    let messages = (100..250).map(|n| NewMessage::new(n.to_string(), "{}", n.to_string()));
    log.publish("orders", messages).await.unwrap();
    subscribe(&log, "s").await.take(300).count().await;
    let mut crashes = 0;
    loop {
        sleep(SECOND * 100).await;
        let own = Log::connect_url(&backend).await.unwrap();
        let handled = subscribe(&own, "s").await.map(async |delivery| {
            sleep(SECOND / 2).await;
            match delivery.message().id.as_str() {
                // Nothing of this consumer reaches the backend any more.
                "240" => own.close().await.is_ok(),
                _ => delivery.ack().await.is_err(),
            }
        });
        let mut handled = Box::pin(
            handled
                .buffer_unordered(100)
                .take_until(sleep(SECOND * 100)),
        );
        if !handled.as_mut().any(async |has_crashed| has_crashed).await {
            break;
        }
        crashes += 1;
    }
    let letters = TopicName::new("orders_dlq").unwrap();
    let dead = log
        .admin()
        .messages(&letters, None, PageRequest::first(200))
        .await;
    let dead = Vec::from_iter(
        dead.unwrap()
            .items
            .into_iter()
            .map(|m| m.partition.to_string()),
    );
    assert_eq!(dead, ["240"]);
    assert!(crashes <= 8, "{crashes}");
}
