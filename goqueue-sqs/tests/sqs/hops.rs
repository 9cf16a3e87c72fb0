//! Delays and retries beyond the limits of one message, with lowered limits.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{Driver, Inspect, LeaseOutcome, NewJob, UniqueKey, Verdict};
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

async fn live(driver: &goqueue_sqs::SqsDriver) -> u64 {
    let stats = driver.stats(&queue("q")).await.unwrap();
    stats.ready + stats.scheduled + stats.running
}

on_services!(a_long_delay_hops_and_spends_no_attempt);
async fn a_long_delay_hops_and_spends_no_attempt(service: Service) {
    let url = service.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let driver = connect_with(&proxy.through(&url), "max_delay = \"1s\"").await;
    let delay = SECOND * 4;
    let began = Instant::now();
    let later = NewJob {
        delay,
        ..job("q", "later")
    };
    driver.push(vec![later]).await.unwrap();
    let job = loop {
        if let Some(job) = take(&driver, "q", 1).await.pop() {
            break job;
        }
        assert_eq!(live(&driver).await, 1, "one copy at any moment");
        assert!(began.elapsed() < delay + PATIENCE, "the job never arrived");
        tokio::time::sleep(Duration::from_millis(400)).await;
    };
    let took = began.elapsed();
    assert!(took >= delay, "early on {}: {took:?}", service.name);
    assert_eq!((job.attempt, &*job.body), (1, &b"later"[..]));
    for sent in proxy.requests("SendMessageBatch") {
        assert!(
            sent["Entries"][0]["DelaySeconds"].as_u64().unwrap() <= 1,
            "{sent}"
        );
    }
    assert_eq!(
        settle(&driver, &job.lease, Verdict::Ack).await,
        LeaseOutcome::Done
    );
    assert_eq!(live(&driver).await, 0);
}

#[tokio::test]
async fn a_retry_beyond_the_longest_visibility_is_a_copy_with_its_attempts() {
    for kind in [Kind::Standard, Kind::Fifo] {
        let url = MINISTACK.url(kind);
        let driver = connect_with(&url, "max_visibility = \"3s\"").await;
        let patient = connect(&url).await;
        driver.push(vec![job("q", "again")]).await.unwrap();
        let first = next(&driver, "q", PATIENCE).await;
        let id = first.lease.id;
        // Within the limit the message is hidden, beyond it copied.
        let mut job = first;
        for (attempt, delay) in [(1, 1), (2, 3), (3, 3)] {
            assert_eq!((job.attempt, job.lease.id), (attempt, id));
            let (began, delay) = (Instant::now(), SECOND * delay);
            assert_eq!(
                settle(&driver, &job.lease, retry(delay)).await,
                LeaseOutcome::Done
            );
            // With the lowered limit, the number of early receives would depend on the machine's
            // speed.
            job = next(&patient, "q", PATIENCE).await;
            let took = began.elapsed();
            assert!(took >= delay, "a retry in {delay:?} came after {took:?}");
        }
        assert_eq!((job.attempt, &*job.body), (4, &b"again"[..]));
        assert_eq!(live(&driver).await, 1, "one copy");
        settle(&driver, &job.lease, Verdict::Ack).await;
        assert_eq!(live(&driver).await, 0);
    }
}

/// SQS limits the number of messages in flight. Hidden messages count, delayed ones do not.
#[tokio::test]
async fn a_retry_in_more_than_15_minutes_is_not_in_flight() {
    let driver = connect(&MINISTACK.url(Kind::Standard)).await;
    for (seconds, scheduled, running) in [(15 * 60, 0, 1), (15 * 60 + 1, 1, 1)] {
        driver.push(vec![job("q", "fails")]).await.unwrap();
        let held = next(&driver, "q", PATIENCE).await;
        settle(&driver, &held.lease, retry(SECOND * seconds)).await;
        let stats = driver.stats(&queue("q")).await.unwrap();
        let counts = (stats.scheduled, stats.running);
        assert_eq!(counts, (scheduled, running), "after {seconds} s");
    }
}

#[tokio::test]
async fn a_job_held_for_longer_than_the_service_allows_loses_its_lease() {
    let url = MINISTACK.url(Kind::Standard);
    let driver = connect_with(&url, "max_visibility = \"1h\"").await;
    driver.push(vec![job("q", "long")]).await.unwrap();
    let held = next(&driver, "q", PATIENCE).await;
    let lease = vec![held.lease.clone()];
    let extended = driver.extend(lease.clone(), LEASE).await.unwrap();
    assert_eq!(extended, [LeaseOutcome::Done]);
    // Together with the time that has passed, this is more than the service allows.
    tokio::time::sleep(SECOND * 3 / 2).await;
    let beyond = driver.extend(lease, SECOND * 3_598).await.unwrap();
    assert_eq!(beyond, [LeaseOutcome::Lost]);
}

#[tokio::test]
async fn a_message_near_the_end_of_its_retention_starts_anew() {
    let url = MINISTACK.url(Kind::Standard);
    let client = raw(&url);
    let short = client
        .create_queue()
        .queue_name(on_sqs(&url, "q"))
        .attributes(
            aws_sdk_sqs::types::QueueAttributeName::MessageRetentionPeriod,
            "600",
        );
    short.send().await.unwrap();
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    driver.push(vec![job("q", "old")]).await.unwrap();
    let held = next(&driver, "q", PATIENCE).await;
    proxy.reset();
    // If it were hidden for 500 of its 600 seconds, the message would be deleted soon after, failed
    // or not.
    settle(&driver, &held.lease, retry(SECOND * 500)).await;
    let calls = proxy.calls();
    assert_eq!(calls.get("SendMessageBatch"), Some(&1), "{calls:?}");
    assert_eq!(calls.get("DeleteMessageBatch"), Some(&1), "{calls:?}");
    let stats = driver.stats(&queue("q")).await.unwrap();
    assert_eq!((stats.scheduled, stats.running), (1, 0));
}

#[tokio::test]
async fn keys_of_a_fifo_queue_survive_retry_copy_and_dead_letter() {
    use aws_sdk_sqs::types::MessageSystemAttributeName as System;

    let url = MINISTACK.url(Kind::Fifo);
    let driver = connect_with(&url, "max_visibility = \"4s\"").await;
    let keyed = NewJob {
        ordering_key: Some("tenant 7".into()),
        unique: Some(UniqueKey {
            key: "once".into(),
            hold: Duration::ZERO,
        }),
        ..job("q", "keyed")
    };
    let id = keyed.id;
    driver.push(vec![keyed]).await.unwrap();
    let first = next(&driver, "q", PATIENCE).await;
    settle(&driver, &first.lease, retry(SECOND * 4)).await;
    let second = next(&connect(&url).await, "q", PATIENCE).await;
    assert_eq!(second.attempt, 2);
    settle(&driver, &second.lease, dead("no hope")).await;

    let client = raw(&url);
    let receive = client
        .receive_message()
        .queue_url(url_of(&url, "q-dead").await)
        .message_system_attribute_names(System::All)
        .message_attribute_names("All");
    let message = receive.send().await.unwrap().messages.unwrap().remove(0);
    let (system, own) = (
        message.attributes.unwrap(),
        message.message_attributes.unwrap(),
    );
    let text = |name: &str| own[name].string_value().unwrap().to_owned();
    assert_eq!(system[&System::MessageGroupId], id.to_string());
    // A group id cannot contain a space, so the key is hashed.
    assert!(text("goqueue.group").starts_with("sha256~"));
    assert_eq!(text("goqueue.id"), id.to_string());
    assert_eq!(text("goqueue.reason"), "permanent");
    assert_eq!(text("goqueue.attempts"), "2");
    assert_eq!(text("goqueue.queue"), "q");
    assert_eq!(text("goqueue.error"), "no hope");
    assert_eq!(message.body.unwrap(), "keyed");
}

on_services!(a_group_keeps_its_order_through_a_retry);
async fn a_group_keeps_its_order_through_a_retry(service: Service) {
    let driver = connect(&service.url(Kind::Fifo)).await;
    let keyed = |body: &'static str| NewJob {
        ordering_key: Some("k".into()),
        ..job("q", body)
    };
    let jobs = ["a", "b", "c"].map(keyed).to_vec();
    driver.push(jobs).await.unwrap();
    let first = next(&driver, "q", PATIENCE).await;
    assert!(take(&driver, "q", 5).await.is_empty(), "the key is held");
    settle(&driver, &first.lease, retry(SECOND * 2)).await;
    for (body, attempt) in [("a", 2), ("b", 1), ("c", 1)] {
        let job = next(&driver, "q", PATIENCE).await;
        assert_eq!((&*job.body, job.attempt), (body.as_bytes(), attempt));
        settle(&driver, &job.lease, Verdict::Ack).await;
    }
}

#[tokio::test]
async fn a_delay_of_days_on_a_fifo_queue_is_copied_only_before_it_would_expire() {
    const DAY: u64 = 24 * 3600;
    for (delay, age, is_copied) in [
        (11, 0, false),
        (12, 11, false),
        (30, 0, false),
        (30, 11, true),
    ] {
        let url = MINISTACK.url(Kind::Fifo);
        let proxy = Proxy::before(&url).await;
        let driver = connect(&proxy.through(&url)).await;
        let keyed = |days| NewJob {
            ordering_key: Some("k".into()),
            delay: Duration::from_secs(days * DAY),
            ..job("q", "keyed")
        };
        driver.push(vec![keyed(delay), keyed(0)]).await.unwrap();
        proxy.reset();
        proxy.rewrite(move |_, _, reply| {
            if let Some(sent) = reply.pointer_mut("/Messages/0/Attributes/SentTimestamp") {
                let at: u64 = sent.as_str().unwrap().parse().unwrap();
                *sent = (at - age * DAY * 1_000).to_string().into();
            }
        });
        let early = take(&driver, "q", 1).await;
        let copies = proxy.requests("SendMessageBatch");
        assert_eq!(
            copies.len(),
            usize::from(is_copied),
            "{delay} days, after {age}"
        );
        if !is_copied {
            assert!(
                early.is_empty() && take(&driver, "q", 1).await.is_empty(),
                "the order is kept"
            );
            let hides = proxy.requests("ChangeMessageVisibilityBatch");
            assert_eq!(hides.len(), 1);
            assert!(
                hides[0]["Entries"][0]["VisibilityTimeout"]
                    .as_u64()
                    .unwrap()
                    > 11 * 3600
            );
        }
    }
}
