//! `LogAdmin::tail`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::{Duration, UNIX_EPOCH};

use futures_util::StreamExt;
use goqueue_log::{NewMessage, TopicName};
use tokio::time::sleep;

use crate::handlers::orders;

#[tokio::test]
async fn a_tail_merges_the_keys_by_time() {
    let log = orders(&[]).await;
    // Two keys have more messages than fit into a page.
    let keys = ["z", "a", "z", "m", "a", "z", "a"].iter().cycle().take(500);
    for (number, key) in keys.enumerate() {
        let message = NewMessage::new(number.to_string(), "7", *key);
        log.publish("orders", [message]).await.unwrap();
        // Messages have the time of the system, in milliseconds.
        sleep(Duration::from_millis(1)).await;
    }
    let topic = TopicName::new("orders").unwrap();
    let tail = log.admin().tail(&topic, Some(UNIX_EPOCH)).await.unwrap();
    let number = |id: &str| id.parse::<u32>().unwrap();
    let numbers = tail.take(500).map(|m| number(m.unwrap().id.as_str()));
    assert_eq!(numbers.collect::<Vec<_>>().await, Vec::from_iter(0..500));
}
