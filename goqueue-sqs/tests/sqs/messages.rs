//! Partial failures, size limits, expired receipt handles and foreign messages.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use aws_sdk_sqs::types::{MessageAttributeValue, QueueAttributeName as Attribute};
use goqueue_core::{
    Error, Handler, Job, JobContext, JobResult, Worker,
    dead_letter::DeadReason,
    driver::{
        ClaimRequest, Driver, Inspect, JobState, LeaseOutcome, PageRequest, PushOutcome,
        QueueShare, Selection, Verdict,
    },
};
use goqueue_sqs::MAX_MESSAGE;
use serde::{Deserialize, Serialize};

fn is_stored(outcome: &PushOutcome) -> bool {
    matches!(outcome, PushOutcome::Stored)
}

#[tokio::test]
async fn only_throttled_jobs_of_a_batch_are_sent_again() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    driver.push(vec![job("q", "first")]).await.unwrap();
    proxy.reset();
    // The service accepts the first entry, throttles the second, and rejects the third.
    let body = r#"{"Successful":[{"Id":"0","MessageId":"m","MD5OfMessageBody":"5f4dcc3b5aa765d61d8327deb882cf99"}],
        "Failed":[{"Id":"1","SenderFault":false,"Code":"InternalError","Message":"later"},
                  {"Id":"2","SenderFault":true,"Code":"InvalidMessageContents","Message":"never"}]}"#;
    proxy.answer(Instead {
        action: "SendMessageBatch",
        status: "200 OK",
        body: body.into(),
        times: 1,
    });
    let jobs = ["password", "second", "third"]
        .map(|body| job("q", body))
        .to_vec();
    let outcomes = driver.push(jobs).await.unwrap();
    assert!(
        is_stored(&outcomes[0]) && is_stored(&outcomes[1]),
        "{outcomes:?}"
    );
    let PushOutcome::Refused(error) = &outcomes[2] else {
        panic!("{outcomes:?}")
    };
    assert!(
        error.to_string().contains("InvalidMessageContents: never"),
        "{error}"
    );
    assert!(!error.is_transient());
    assert_eq!(
        proxy.calls()["SendMessageBatch"],
        1,
        "the second alone was sent again"
    );
    let jobs = take(&driver, "q", 10).await;
    assert_eq!(
        jobs.len(),
        2,
        "the first of all, and the second of the batch"
    );
}

on_services!(limits_are_checked_before_anything_is_sent);
async fn limits_are_checked_before_anything_is_sent(service: Service) {
    let url = service.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    let limit = driver.capabilities().max_payload;
    let largest = "x".repeat(limit);
    // Bodies and attributes together: the strict service accepts this size.
    let outcomes = driver.push(vec![job("q", largest)]).await.unwrap();
    assert!(is_stored(&outcomes[0]), "{outcomes:?}");
    proxy.reset();
    for body in ["x".repeat(MAX_MESSAGE), "\0".repeat(limit)] {
        let outcomes = driver.push(vec![job("q", body)]).await.unwrap();
        let PushOutcome::Refused(Error::PayloadTooLarge { size, limit, .. }) = &outcomes[0] else {
            panic!("{outcomes:?}")
        };
        assert!(*size > *limit && *limit == MAX_MESSAGE);
    }
    assert_eq!(
        proxy.calls().get("SendMessageBatch"),
        None,
        "nothing was sent"
    );
}

#[tokio::test]
async fn a_queue_with_a_smaller_limit_is_respected() {
    let url = MINISTACK.url(Kind::Standard);
    for name in ["small", "small-dead"] {
        let made = raw(&url)
            .create_queue()
            .queue_name(on_sqs(&url, name))
            .attributes(Attribute::MaximumMessageSize, "2048");
        made.send().await.unwrap();
    }
    let driver = connect(&url).await;
    // A quarter is reserved for the attributes of copies and dead letters.
    let jobs = [2_048, 1_900, 1_480].map(|size| job("small", "x".repeat(size)));
    let outcomes = driver.push(jobs.to_vec()).await.unwrap();
    for outcome in &outcomes[..2] {
        let PushOutcome::Refused(Error::PayloadTooLarge { limit, .. }) = outcome else {
            panic!("{outcomes:?}")
        };
        assert_eq!(*limit, 1_536);
    }
    assert!(is_stored(&outcomes[2]), "{outcomes:?}");

    let first = next(&driver, "small", PATIENCE).await;
    // Too long to hide, so this is a copy.
    let copied = settle(&driver, &first.lease, retry(Duration::from_secs(3_600))).await;
    assert_eq!(copied, LeaseOutcome::Done);
    driver
        .push(vec![job("small", "x".repeat(1_480))])
        .await
        .unwrap();
    let second = next(&driver, "small", PATIENCE).await;
    settle(&driver, &second.lease, dead("no such user")).await;
    let first = PageRequest::first(1);
    let letters = driver.dead_letters(&queue("small"), first).await.unwrap();
    let letter = &letters.items[0];
    let known = (letter.id, letter.reason, &*letter.error);
    let expected = (second.lease.id, DeadReason::Permanent, "no such user");
    assert_eq!(known, expected, "all attributes fit");
}

on_services!(an_expired_receipt_settles_nothing);
/// According to the documentation, a delete with an expired receipt handle succeeds and may do
/// nothing. LocalStack behaves like that, ministack rejects it; the driver uses its own clock.
async fn an_expired_receipt_settles_nothing(service: Service) {
    let url = service.url(Kind::Standard);
    let (old, new) = (connect(&url).await, connect(&url).await);
    old.push(vec![job("q", "job")]).await.unwrap();
    let share = vec![QueueShare::new(queue("q"), 1)];
    // On a stalled machine, the lease may expire before the claim returns.
    let stale = loop {
        let short = ClaimRequest::new(share.clone(), Duration::from_secs(2));
        if let Some(job) = old.claim(short).await.unwrap().remove(0).jobs.pop() {
            break job;
        }
    };
    let held = next(&new, "q", PATIENCE).await;
    assert_eq!(held.attempt, stale.attempt + 1);
    for verdict in [Verdict::Ack, retry(Duration::ZERO), dead("too late")] {
        assert_eq!(
            settle(&old, &stale.lease, verdict).await,
            LeaseOutcome::Lost
        );
    }
    let stats = new.stats(&queue("q")).await.unwrap();
    assert_eq!((stats.running, stats.dead), (1, 0), "{}", service.name);
    assert_eq!(
        settle(&new, &held.lease, Verdict::Ack).await,
        LeaseOutcome::Done
    );
}

#[derive(Serialize, Deserialize)]
struct Good;

impl Job for Good {
    const NAME: &'static str = "good";
    const QUEUE: &'static str = "q";
}

impl Handler for Good {
    async fn handle(self, _: JobContext) -> JobResult {
        Ok(())
    }
}

/// A message may have at most ten attributes; the two implementations accept more.
#[tokio::test]
async fn foreign_and_corrupt_messages_become_dead_letters_byte_for_byte() {
    for kind in [Kind::Standard, Kind::Fifo] {
        let url = MINISTACK.url(kind);
        let driver = connect(&url).await;
        let jobs_queue = client(&url).await;
        jobs_queue.enqueue(Good).await.unwrap();
        let client = raw(&url);
        let theirs = |n: usize| {
            let value = MessageAttributeValue::builder()
                .data_type("String")
                .string_value("v");
            (format!("theirs.{n}"), value.build().unwrap())
        };
        let corrupt = MessageAttributeValue::builder()
            .data_type("String")
            .string_value("many");
        let corrupt = corrupt.build().unwrap();
        let bodies = ["hello, this is no envelope", "{\"v\":1}", "<xml/>"];
        for (n, body) in bodies.into_iter().enumerate() {
            let mut send = client
                .send_message()
                .queue_url(url_of(&url, "q").await)
                .message_body(body)
                .set_message_attributes(Some((0..n * 5).map(theirs).collect()));
            if n == 1 {
                send = send
                    .message_attributes("goqueue.id", corrupt.clone())
                    .message_attributes("goqueue.base", corrupt.clone());
            }
            if kind == Kind::Fifo {
                send = send
                    .message_group_id("g")
                    .message_deduplication_id(format!("{n}"));
            }
            send.send().await.unwrap();
        }
        let worker = Worker::builder(&jobs_queue)
            .only_registered()
            .register::<Good>()
            .queue("q", 1)
            .build()
            .unwrap();
        assert_eq!(worker.drain().await.unwrap().finished, 4);
        let letters = driver
            .dead_letters(&queue("q"), PageRequest::first(10))
            .await
            .unwrap()
            .items;
        let mut kept: Vec<_> = letters.iter().map(|letter| letter.body.to_vec()).collect();
        kept.sort();
        let mut sent = bodies.map(|body| body.as_bytes().to_vec());
        sent.sort();
        assert_eq!(kept, sent);
        let strange = |letter: &&goqueue_core::driver::DeadLetterInfo| {
            letter.reason == DeadReason::Undecodable
        };
        // The message with ten attributes of its own has no room for a reason, and counts as
        // foreign.
        assert_eq!(letters.iter().filter(strange).count(), 3, "{letters:?}");
        assert_eq!(
            driver
                .delete_dead(&queue("q"), Selection::All)
                .await
                .unwrap(),
            3
        );
    }
}

#[tokio::test]
async fn unsupported_calls_name_the_alternative() {
    let driver = connect(&MINISTACK.url(Kind::Standard)).await;
    let first = PageRequest::first(1);
    let peek = driver.peek(&queue("q"), JobState::Ready, first).await;
    assert!(peek.unwrap_err().to_string().contains("`stats`"));
    let mut later = job("q", "later");
    later.delay = Duration::from_secs(900);
    driver.push(vec![later, job("q", "now")]).await.unwrap();
    let purge = driver.purge(&queue("q")).await.unwrap_err();
    assert!(purge.to_string().contains("`PurgeQueue`"), "{purge}");
    let stats = driver.stats(&queue("q")).await.unwrap();
    let counts = (stats.ready, stats.scheduled);
    assert_eq!(counts, (1, 1), "nothing was removed");
}

#[tokio::test]
async fn a_redrive_policy_is_reported() {
    let url = MINISTACK.url(Kind::Standard);
    let driver = connect(&url).await;
    assert_eq!(driver.redrive_policy(&queue("target")).await.unwrap(), None);
    let target = format!(
        "arn:aws:sqs:us-east-1:000000000000:{}",
        on_sqs(&url, "target")
    );
    let policy = serde_json::json!({ "deadLetterTargetArn": target, "maxReceiveCount": "5" });
    let create = raw(&url).create_queue().queue_name(on_sqs(&url, "q"));
    create
        .attributes(Attribute::RedrivePolicy, policy.to_string())
        .send()
        .await
        .unwrap();
    let policy = driver.redrive_policy(&queue("q")).await.unwrap().unwrap();
    assert_eq!((policy.max_receive_count, policy.target), (5, target));
}
