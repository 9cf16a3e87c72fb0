//! Situations that look like incidents, and are none.

use goqueue_core::limit::Limit;

use super::*;
use crate::outages::{Mail, Server, enqueue, pass};

/// Checks every seven seconds, so that it meets all phases of the reports and of a rate.
async fn stays_quiet(browser: &Browser, minutes: u64) {
    for check in 0..minutes * 60 / 7 {
        pass(7).await;
        let kinds = browser.kinds().await;
        assert!(
            kinds.is_empty(),
            "check {check}: {}",
            browser.see("?").await
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_queue_with_two_percent_of_retries() {
    let browser = Browser::open();
    let server = Server::start(&browser.queue, |worker| worker.concurrency(8));
    let mail = |n| {
        if n % 50 == 0 {
            Mail::FailingOnce
        } else {
            Mail::Taking(1)
        }
    };
    browser
        .queue
        .enqueue_all(Vec::from_iter((0..3_000).map(mail)))
        .await
        .unwrap();
    stays_quiet(&browser, 8).await;
    assert_eq!(server.sent(), 3_000);
}

#[tokio::test(start_paused = true)]
async fn a_long_job_that_keeps_none_waiting() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker);
    let long = || browser.queue.enqueue(Mail::Taking(3_600));
    long().group("acme").group_concurrency(1).await.unwrap();
    long().ordering_key("ann").await.unwrap();
    // The backlog of another tenant does not wait for it.
    for _ in 0..400 {
        browser
            .queue
            .enqueue(Mail::Taking(1))
            .group("busy")
            .group_concurrency(1)
            .await
            .unwrap();
    }
    stays_quiet(&browser, 10).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_that_are_known_to_be_long_by_their_history() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker.concurrency(1));
    enqueue(&browser.queue, Mail::Taking(600), 1).await;
    pass(3 * 3_600).await;
    enqueue(&browser.queue, Mail::Taking(700), 3).await;
    stays_quiet(&browser, 36).await;

    // One that takes much longer than they did is still found.
    enqueue(&browser.queue, Mail::Hanging, 2).await;
    pass(1_800).await;
    assert_eq!(browser.kinds().await, ["stalled"]);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_are_known_to_be_long_by_their_timeout() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker.concurrency(1));
    for _ in 0..2 {
        browser
            .queue
            .enqueue(Mail::Taking(600))
            .timeout(Duration::from_secs(900))
            .await
            .unwrap();
    }
    stays_quiet(&browser, 9).await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_queue() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker);
    enqueue(&browser.queue, Mail::Refused, 50).await;
    pass(30).await;
    browser.queue.pause("mail").await.unwrap();
    stays_quiet(&browser, 5).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_that_sleep_and_one_behind_their_key() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker.concurrency(2));
    enqueue(&browser.queue, Mail::Sleeping, 30).await;
    for mail in [Mail::Sleeping, Mail::Taking(0)] {
        browser
            .queue
            .enqueue(mail)
            .ordering_key("ann")
            .await
            .unwrap();
    }
    stays_quiet(&browser, 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_under_a_rate_limit() {
    for (rate, seconds) in [("1/s", 0), ("1/m", 0), ("1/5m", 0), ("1/10m", 400)] {
        let browser = Browser::open();
        let limit = Limit::new(["mail"]).rate(rate.parse().unwrap());
        browser.queue.set_limit("smtp", limit).await.unwrap();
        let server = Server::start(&browser.queue, |worker| worker);
        enqueue(&browser.queue, Mail::Taking(seconds), 1_000).await;
        stays_quiet(&browser, 12).await;
        assert!((1..1_000).contains(&server.sent()), "{rate}");
    }
}

#[tokio::test(start_paused = true)]
async fn queues_that_take_turns_on_one_slot() {
    let browser = Browser::open();
    for queue in ["mail", "news", "bills"] {
        for _ in 0..20 {
            let mail = browser.queue.enqueue(Mail::Taking(25));
            mail.queue(queue).await.unwrap();
        }
    }
    Server::start(&browser.queue, |worker| {
        let worker = worker.concurrency(1).queue("mail", 3);
        worker.queue("news", 1).queue("bills", 1)
    });
    stays_quiet(&browser, 15).await;
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_has_just_been_resumed() {
    let browser = Browser::open();
    let remote = goqueue_core::Queue::from_shared(std::sync::Arc::clone(browser.queue.driver()));
    Server::start(&remote, |worker| worker);
    browser.queue.pause("mail").await.unwrap();
    pass(5).await;
    enqueue(&browser.queue, Mail::Taking(1), 100).await;
    pass(120).await;
    browser.queue.resume("mail").await.unwrap();
    assert!(browser.kinds().await.is_empty());
}
