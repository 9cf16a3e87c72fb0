//! The page of the message log.

use std::time::Duration;

use goqueue_core::JobError;
use goqueue_log::{Consumer, Log, MemoryLog, Message, NewMessage};
use serde_json::json;

use super::Browser;

#[tokio::test(start_paused = true)]
async fn topics_are_shown_with_the_lag_of_their_groups_and_their_dead_letters() {
    let mut browser = Browser::open();
    assert!(!browser.see("?").await.contains("view=log"));
    assert_eq!(browser.get("?view=log").await.response.status(), 501);

    let log = Log::new(MemoryLog::new());
    browser.dashboard = browser.dashboard.with_log(&log).hide_payloads();
    assert!(browser.see("?").await.contains("view=log"));
    assert!(browser.see("?view=log").await.contains("There is no topic"));

    let paid = |key: &str| NewMessage::new("paid", "{}", key);
    log.publish("orders", [paid("<b>order-1")]).await.unwrap();
    let consumer = Consumer::builder(&log, "orders", "billing")
        .configure(|config| config.dead_letters.topic_suffix = ".failed".into())
        .handle(async |_: Message, _| Err(JobError::permanent("declined; password=hunter2")));
    let stop = tokio::time::sleep(Duration::from_secs(5));
    consumer.build().unwrap().run_until(stop).await.unwrap();
    log.publish("orders", [paid("order-2"), paid("order-3")])
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;

    let topics = browser.json("?view=log").await["topics"].take();
    let billing = json!({"group": "billing", "lag": 2, "partitions": 2, "oldest_ms": 60_000, "subscribers": 0});
    assert_eq!(topics[0]["groups"], json!([billing]));
    assert_eq!(topics[1]["dead"], 1);
    assert_eq!(topics[1]["dead_letters"][0]["id"], "paid@billing:1");
    let page = browser.see("?view=log").await;
    assert!(
        page.contains("goqueue log dead requeue orders --all --suffix=.failed"),
        "{page}"
    );
    assert!(
        page.contains("declined") && !page.contains("hunter2"),
        "{page}"
    );
    assert!(
        page.contains("&lt;b&gt;order-1") && !page.contains("<b>"),
        "{page}"
    );
}
