//! Listing, requeueing, deleting and purging are complete with every reply that the service may
//! give.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::driver::{Driver, Inspect, Selection};
use serde_json::{Value, json};

use crate::{
    dead_letters::{listed, make_dead_letters, taken},
    support::*,
};

const COUNT: usize = 25;

/// Runs all four operations, each on its own queue and through a proxy that `disturb` has prepared.
async fn all_are_complete(disturb: fn(&Proxy)) {
    let run = async |operation: &str| {
        let (url, name) = (MINISTACK.url(Kind::Standard), queue("q"));
        let (direct, proxy) = (connect(&url).await, Proxy::before(&url).await);
        let driver = connect(&proxy.through(&url)).await;
        disturb(&proxy);
        if operation == "purge" {
            direct
                .push((0..COUNT).map(|_| job("q", "body")).collect())
                .await
                .unwrap();
        } else {
            make_dead_letters(&direct, COUNT).await;
        }
        let all = COUNT as u64;
        let (done, ready, dead) = match operation {
            "list" => (Ok(listed(&driver).await.len() as u64), 0, all),
            "requeue" => (driver.requeue_dead(&name, Selection::All).await, all, 0),
            "delete" => (driver.delete_dead(&name, Selection::All).await, 0, 0),
            _ => (driver.purge(&name).await, 0, 0),
        };
        let stats = direct.stats(&name).await.unwrap();
        assert_eq!(
            (done.unwrap(), stats.ready, stats.running, stats.dead),
            (all, ready, 0, dead),
            "{operation}"
        );
    };
    tokio::join!(run("list"), run("requeue"), run("delete"), run("purge"));
}

fn empty_receives(proxy: &Proxy, times: usize) {
    proxy.answer(Instead {
        action: "ReceiveMessage",
        status: "200 OK",
        body: "{}".into(),
        times,
    });
}

fn count_as(proxy: &Proxy, count: &'static str) {
    proxy.rewrite(move |_, _, reply| {
        if let Some(visible) = reply.pointer_mut("/Attributes/ApproximateNumberOfMessages") {
            *visible = count.into();
        }
    });
}

#[tokio::test]
async fn a_message_may_be_delivered_again() {
    all_are_complete(|proxy| {
        let mut first = None;
        proxy.rewrite(move |_, _, reply| {
            if let Some(Value::Array(messages)) = reply.get_mut("Messages") {
                let again = first.get_or_insert_with(|| messages[0].clone()).clone();
                messages.push(again);
            }
        });
    })
    .await;
}

#[tokio::test]
async fn a_receive_may_be_empty_although_there_are_messages() {
    all_are_complete(|proxy| empty_receives(proxy, 3)).await;
}

#[tokio::test]
async fn the_count_may_be_too_low() {
    all_are_complete(|proxy| {
        count_as(proxy, "0");
        empty_receives(proxy, 1);
    })
    .await;
}

#[tokio::test]
async fn the_count_may_be_too_high() {
    all_are_complete(|proxy| count_as(proxy, "40")).await;
}

#[tokio::test]
async fn a_throttled_requeue_on_a_fifo_queue_goes_on() {
    let url = MINISTACK.url(Kind::Fifo);
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    let all = make_dead_letters(&driver, 1).await;
    let body = json!({ "Successful": [], "Failed": [{ "Id": "0", "SenderFault": false, "Code": "RequestThrottled" }] });
    proxy.answer(Instead {
        action: "SendMessageBatch",
        status: "200 OK",
        body: body.to_string(),
        times: 1,
    });
    assert_eq!(
        driver
            .requeue_dead(&queue("q"), Selection::All)
            .await
            .unwrap(),
        1
    );
    assert_eq!(taken(&driver).await, all);
}

#[tokio::test]
async fn dead_letters_that_another_process_holds_are_reported() {
    let url = MINISTACK.url(Kind::Standard);
    let driver = connect(&url).await;
    make_dead_letters(&driver, 3).await;
    let receive = raw(&url)
        .receive_message()
        .queue_url(url_of(&url, "q-dead").await);
    receive.visibility_timeout(600).send().await.unwrap();
    let error = driver
        .requeue_dead(&queue("q"), Selection::All)
        .await
        .unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert!(
        error.to_string().contains("2 done, but about 1 more"),
        "{error}"
    );
}

#[tokio::test]
async fn concurrent_listings_are_complete() {
    let driver = connect(&MINISTACK.url(Kind::Standard)).await;
    let all = make_dead_letters(&driver, COUNT).await;
    assert_eq!(
        tokio::join!(listed(&driver), listed(&driver)),
        (all.clone(), all)
    );
}

#[tokio::test]
async fn a_dead_letter_that_cannot_be_requeued_stays_alone() {
    let url = MINISTACK.url(Kind::Standard);
    let driver = connect(&url).await;
    driver
        .push(vec![job("q", "x".repeat(2_000))])
        .await
        .unwrap();
    let large = next(&driver, "q", PATIENCE).await;
    settle(&driver, &large.lease, dead("no hope")).await;
    let others = make_dead_letters(&driver, 12).await;
    let lower = raw(&url)
        .set_queue_attributes()
        .queue_url(url_of(&url, "q").await);
    lower
        .attributes("MaximumMessageSize".into(), "1024")
        .send()
        .await
        .unwrap();
    let driver = connect(&url).await;
    let error = driver
        .requeue_dead(&queue("q"), Selection::All)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("12 done"), "{error}");
    assert_eq!(taken(&driver).await, others);
    assert_eq!(listed(&driver).await, [large.lease.id].into());
}

#[tokio::test]
async fn a_purge_says_how_many_jobs_wait_behind_a_running_one() {
    let url = MINISTACK.url(Kind::Fifo);
    let backend = client(&url).await;
    for _ in 0..21 {
        let job = backend.enqueue_raw("any", "1").queue("q").ordering_key("k");
        job.await.unwrap();
    }
    assert_eq!(take(&connect(&url).await, "q", 1).await.len(), 1);
    let error = backend
        .inspect()
        .unwrap()
        .purge(&queue("q"))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("about 20 jobs after 0"),
        "{error}"
    );
}

#[tokio::test]
async fn a_purge_reports_delayed_jobs_that_are_counted_late() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let backend = client(&proxy.through(&url)).await;
    let later = backend.enqueue_raw("any", "1").queue("q");
    later
        .delay(std::time::Duration::from_secs(900))
        .await
        .unwrap();
    let mut has_received = false;
    proxy.rewrite(move |action, _, reply| {
        has_received |= action.contains("ReceiveMessage");
        let count = reply.pointer_mut("/Attributes/ApproximateNumberOfMessagesDelayed");
        if let Some(count) = count.filter(|_| !has_received) {
            *count = "0".into();
        }
    });
    let error = backend
        .inspect()
        .unwrap()
        .purge(&queue("q"))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("delayed jobs cannot be received"),
        "{error}"
    );
}
