//! The page of the message log.

use std::time::Duration;

use goqueue_core::JobError;
use goqueue_log::{Consumer, Log, MemoryLog, Message, NewMessage};
use goqueue_web::{Access, Right};
use serde_json::json;

use super::{Browser, work::has};
use crate::outages::{pass, publish, reject_messages};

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

fn with_log(mut browser: Browser) -> (Browser, Log) {
    let log = Log::new(MemoryLog::new());
    browser.dashboard = browser.dashboard.with_log(&log);
    (browser, log)
}

#[tokio::test(start_paused = true)]
async fn dead_messages_and_a_group_without_a_subscriber_are_problems() {
    let (browser, log) = with_log(Browser::open());
    browser
        .queue
        .enqueue_raw("later", "1")
        .delay(Duration::from_secs(9_000))
        .await
        .unwrap();
    publish(&log, "order-1").await;
    let error = "failed to bill the order:\n".repeat(20) + "card declined; password=hunter2";
    reject_messages(&log, &error).await;
    publish(&log, "order-2").await;
    pass(60).await;
    assert_eq!(browser.kinds_on_page().await, ["dead_messages"]);
    pass(60).await;
    assert_eq!(
        browser.kinds_on_page().await,
        ["no_subscriber", "dead_messages"]
    );
    for link in ["?", "?view=failures"] {
        let page = browser.see(link).await;
        let texts = [
            "Group billing of topic orders has no subscriber",
            "Topic orders has 1 dead message",
            "in group billing",
            "card declined",
        ];
        has(&page, &texts);
        assert!(!page.contains("hunter2"), "{page}");
    }

    has(
        &browser
            .click("?view=log&letters=orders_dlq", "requeue-messages")
            .await,
        &["1 dead letter requeued"],
    );
    // A group that is behind is no problem while it has a subscriber.
    let slow = Consumer::builder(&log, "orders", "billing").handle(async |_: Message, _| {
        pass(3_600).await;
        Ok::<_, JobError>(())
    });
    tokio::spawn(slow.build().unwrap().run_until(pass(3_600)));
    pass(120).await;
    assert!(browser.kinds_on_page().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_listed_newest_first_in_pages_and_changed_one_by_one() {
    let (browser, log) = with_log(Browser::open());
    let error = format!("{}\nthe <cause>", "failed to bill the order: ".repeat(20));
    // Neither in the order of their keys nor against it.
    let keys = Vec::from_iter((0..25).map(|n| format!("order-{:02}", n * 7 % 25)));
    for key in &keys {
        publish(&log, key).await;
        reject_messages(&log, &error).await;
    }
    let link = "?view=log&letters=orders_dlq";
    let listed = async || {
        let mut found = Vec::new();
        for skip in [0, 20] {
            let page = browser.json(&format!("{link}&skip={skip}")).await;
            let letters = page["dead_letters"].as_array().unwrap().iter();
            found.extend(letters.map(|letter| letter["partition"].as_str().unwrap().to_owned()));
        }
        found.reverse();
        found
    };
    assert_eq!(listed().await, keys);
    let page = browser.see("?view=log").await;
    has(
        &page,
        &[
            "the &lt;cause&gt;",
            "Partitions behind",
            "1 to 20 of 25",
            "skip=20\">Older",
        ],
    );

    // All have the same id.
    let one = |action, key| {
        [
            ("action", action),
            ("topic", "orders_dlq"),
            ("partition", key),
            ("offset", "1"),
            ("confirmed", "yes"),
        ]
    };
    assert_eq!(
        browser
            .post(link, &one("requeue-message", &keys[0]))
            .await
            .response
            .status(),
        303
    );
    has(
        &browser.click(link, "delete-message").await,
        &["Delete 1 dead letter?", &keys[24]],
    );
    assert_eq!(listed().await, keys[1..]);
    browser.post(link, &one("delete-message", &keys[24])).await;
    assert_eq!(listed().await, keys[1..24]);
    has(
        &browser
            .post(link, &one("delete-message", &keys[24]))
            .await
            .text,
        &["no such dead letter"],
    );
    assert_eq!(
        browser.json("?view=log").await["topics"][0]["groups"][0]["lag"],
        1
    );

    let mut live = one("delete-message", &keys[0]);
    live[1].1 = "orders";
    live[3].1 = "2";
    has(
        &browser.post(link, &live).await.text,
        &["no such dead letter"],
    );
    assert_eq!(
        browser
            .get(&format!("{link}&skip=-1"))
            .await
            .response
            .status(),
        400
    );

    let mut reader = Browser::new(Access::by(|_| Right::Read));
    reader.dashboard = reader.dashboard.with_log(&log);
    assert!(!reader.see(link).await.contains("method=\"post\""));
    assert_eq!(
        reader
            .post(link, &one("delete-message", &keys[1]))
            .await
            .response
            .status(),
        403
    );
}
