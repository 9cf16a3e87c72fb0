//! Replies that SQS may give, since its servers agree only eventually.

use std::time::Duration;

use goqueue_core::driver::{ClaimRequest, Driver, QueueShare};
use tokio::time::Instant;

use crate::support::*;

#[tokio::test]
async fn the_first_calls_wait_until_a_new_queue_is_usable() {
    for (kind, action) in [
        (Kind::Standard, "GetQueueAttributes"),
        (Kind::Standard, "SendMessageBatch"),
        (Kind::Fifo, "SendMessageBatch"),
        (Kind::Standard, "ReceiveMessage"),
    ] {
        let url = MINISTACK.url(kind);
        let proxy = Proxy::before(&url).await;
        let driver = connect(&proxy.through(&url)).await;
        proxy.answer(Instead {
            action,
            status: "400 Bad Request",
            body: r#"{"__type":"com.amazonaws.sqs#QueueDoesNotExist","message":"no"}"#.into(),
            times: 1,
        });
        let began = Instant::now();
        driver.push(vec![job("q", "first")]).await.unwrap();
        assert_eq!(take(&driver, "q", 9).await.len(), 1, "{action}");
        assert!(began.elapsed() >= Duration::from_secs(1), "{action}");
    }
}

/// A queue with a limit gets only such claims, and no long polls.
#[tokio::test]
async fn empty_short_polls_do_not_hide_a_backlog() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    let jobs = Vec::from_iter((0..5).map(|n| job("q", n.to_string())));
    driver.push(jobs).await.unwrap();
    let mut request = ClaimRequest::new(vec![QueueShare::new(queue("q"), 1)], LEASE);
    request.wait = PATIENCE;
    let claimed = async || driver.claim(request.clone()).await.unwrap()[0].jobs.len();
    for times in 0..5 {
        proxy.answer(Instead {
            action: "ReceiveMessage",
            status: "200 OK",
            body: "{}".into(),
            times,
        });
        for _ in 0..times {
            assert_eq!(claimed().await, 0);
        }
        assert_eq!(claimed().await, 1, "after {times} empty polls");
    }
}
