//! `Consumer::drain`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{JobError, JobResult};
use goqueue_log::{Message, MessageContext, NewMessage};
use tokio::time::sleep;

use crate::handlers::{Notes, SECOND, billing, orders, publish};

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_handlers_and_for_what_they_publish() {
    let log = orders(&["a1", "a2"]).await;
    let own = log.clone();
    let consumer = billing(&log).handle(async move |message: Message, _| {
        sleep(SECOND * 100).await;
        match message.id.as_str() {
            "a2" => publish(&own, &["b1"]).await,
            "b1" => publish(&own, &["a3"]).await,
            _ => {}
        }
        JobResult::Ok(())
    });
    assert_eq!(consumer.build().unwrap().drain().await.unwrap().acked, 4);
}

#[tokio::test(start_paused = true)]
async fn a_drain_leaves_delayed_messages_and_the_keys_that_wait_for_a_retry() {
    let log = orders(&["a1", "a2", "b1"]).await;
    let later = NewMessage::new("c1", "7", "c");
    log.publish_after("orders", [later], SECOND * 60)
        .await
        .unwrap();
    let notes = Notes::new();
    let drain = async || {
        let notes = notes.clone();
        let consumer = billing(&log).handle(async move |_: u32, cx: MessageContext| {
            notes.add(&cx);
            match (cx.message().id.as_str(), cx.attempt()) {
                ("a1", 1) => Err(JobError::from("down")),
                _ => Ok(()),
            }
        });
        consumer.build().unwrap().drain().await.unwrap()
    };
    let report = drain().await;
    assert_eq!((report.acked, report.nacked), (1, 1));
    assert_eq!(drain().await.delivered, 0);
    sleep(SECOND * 60).await;
    assert_eq!(drain().await.acked, 3);
    assert_eq!(notes.all().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_drain_ends_with_more_keys_than_it_can_lease() {
    for fails in [false, true] {
        let log = orders(&[]).await;
        let message = |n: u64| NewMessage::new(n.to_string(), "7", (n % 100).to_string());
        log.publish("orders", (0..300).map(message)).await.unwrap();
        let consumer = billing(&log).concurrency(4);
        let consumer = consumer.configure(|config| config.max_partitions = 4);
        let consumer = consumer.handle(async move |_: u32, _| match fails {
            true => Err(JobError::retry_in(SECOND * 3600, "down")),
            false => Ok(()),
        });
        let report = consumer.build().unwrap().drain().await.unwrap();
        let expected = if fails { (0, 100) } else { (300, 0) };
        assert_eq!((report.acked, report.nacked), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_fails_without_its_backend() {
    let log = orders(&["a"]).await;
    let own = log.clone();
    let consumer = billing(&log).handle(async move |_: u32, _| JobResult::Ok(own.close().await?));
    consumer.build().unwrap().drain().await.unwrap_err();
}
