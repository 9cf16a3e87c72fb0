//! Messages of newer releases.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use aws_sdk_sqs::types::MessageAttributeValue;
use goqueue_core::driver::{Driver, Inspect, Selection, Verdict};

use crate::{dead_letters::make_dead_letters, support::*};

async fn send(url: &str, queue: &str, name: &str, value: &str) {
    let value = MessageAttributeValue::builder()
        .data_type("String")
        .string_value(value);
    let key = url.contains("fifo=true").then(|| name.to_owned());
    let send = raw(url)
        .send_message()
        .queue_url(url_of(url, queue).await)
        .message_body("newer")
        .message_attributes(name, value.build().unwrap())
        .set_message_group_id(key.clone())
        .set_message_deduplication_id(key);
    send.send().await.unwrap();
}

#[tokio::test]
async fn a_message_of_a_newer_format_is_left_alone() {
    for kind in [Kind::Standard, Kind::Fifo] {
        let url = MINISTACK.url(kind);
        let proxy = Proxy::before(&url).await;
        let driver = connect(&proxy.through(&url)).await;
        assert!(take(&driver, "q", 1).await.is_empty());
        send(&url, "q", "goqueue.format", "2").await;
        send(&url, "q", "goqueue.encoding", "zstd").await;
        driver.push(vec![job("q", "known")]).await.unwrap();
        proxy.reset();
        assert_eq!(next(&driver, "q", PATIENCE).await.body, "known");
        let actions: Vec<_> = proxy.calls().into_keys().collect();
        assert_eq!(actions, ["ChangeMessageVisibilityBatch", "ReceiveMessage"]);
    }
}

#[tokio::test]
async fn a_dead_letter_of_a_newer_format_is_not_requeued() {
    let url = MINISTACK.url(Kind::Standard);
    let (driver, name) = (connect(&url).await, queue("q"));
    make_dead_letters(&driver, 1).await;
    send(&url, "q-dead", "goqueue.format", "2").await;
    let error = driver
        .requeue_dead(&name, Selection::All)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("newer release"), "{error}");
    let stats = driver.stats(&name).await.unwrap();
    assert_eq!((stats.ready, stats.dead), (1, 1));
}

#[tokio::test]
async fn unknown_attributes_survive_a_copy_and_a_dead_letter() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    assert!(take(&driver, "q", 1).await.is_empty());
    send(&url, "q", "goqueue.priority", "7").await;
    for verdict in [
        Verdict::Release {
            delay: Duration::ZERO,
        },
        dead("no hope"),
    ] {
        settle(&driver, &next(&driver, "q", PATIENCE).await.lease, verdict).await;
    }
    driver
        .requeue_dead(&queue("q"), Selection::All)
        .await
        .unwrap();
    let requeued = &proxy.requests("SendMessageBatch")[2]["Entries"][0];
    assert_eq!(
        requeued["MessageAttributes"]["goqueue.priority"]["StringValue"],
        "7"
    );
}
