//! What the keys of jobs leave behind, where the next job of an ordering key goes, and how jobs are
//! found by their keys.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    Queue,
    driver::{Driver, Inspect, PageRequest, UniqueKey},
    queue::Enqueue,
    select::SelectedJob,
};

#[tokio::test]
async fn jobs_of_a_key_do_not_wait_behind_later_jobs() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let mut first = [job("q", "a1"), job("q", "a2")];
    first
        .iter_mut()
        .for_each(|job| job.ordering_key = Some("a".into()));
    driver.push(first.to_vec()).await.unwrap();
    // The time of a job without keys may be off by 100 ms.
    tokio::time::sleep(Duration::from_millis(110)).await;
    let later = (0..100).map(|n| job("q", format!("{n}")));
    driver.push(later.collect()).await.unwrap();
    let taken = take(&driver, "q", 1).await;
    driver.settle(vec![ack(&taken[0].lease)]).await.unwrap();
    assert_eq!(bodies(&take(&driver, "q", 2).await), ["a2", "0"]);
}

#[tokio::test]
async fn jobs_with_keys_leave_nothing() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let jobs = (0..6).map(|n: u32| {
        let mut job = job("q", format!("{n}"));
        job.ordering_key = Some(format!("{}", n % 2));
        job.unique = Some(UniqueKey {
            key: format!("{n}"),
            hold: Duration::from_millis(if n < 3 { 0 } else { 300 }),
        });
        job
    });
    driver.push(jobs.collect()).await.unwrap();
    for _ in 0..3 {
        let taken = take(&driver, "q", 10).await;
        assert_eq!(taken.len(), 2, "one of each ordering key");
        let acks = taken.iter().map(|job| ack(&job.lease)).collect();
        driver.settle(acks).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(310)).await;
    driver.maintain(&[queue("q")]).await.unwrap();
    assert_eq!(server.keys().await, ["goqueue:queues"]);
}

#[tokio::test]
async fn a_job_without_its_key_is_found_in_long_lists() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let jobs = Queue::new(driver.clone());
    let raw = || jobs.enqueue_raw("sync", "1").queue("q");
    let mut expected = Vec::new();
    for (key, ordering_key) in [("a", None), ("b", Some("account"))] {
        let job = || ordering_key.into_iter().fold(raw(), Enqueue::ordering_key);
        let replacing = || job().unique_key(key).replace();
        // A job that has lost its key waits for a retry, after all scheduled jobs.
        let first = replacing().await.unwrap().id();
        let taken = take(&driver, "q", 1).await;
        let second = replacing().await.unwrap().id();
        let failed = settled(&taken[0].lease, retry(2 * HOUR));
        driver.settle(vec![failed]).await.unwrap();
        expected.extend([first, second]);
    }
    for _ in 0..600 {
        raw().await.unwrap();
        raw().delay(HOUR).await.unwrap();
        raw().ordering_key("account").await.unwrap();
    }
    let found = async || {
        let selection = jobs.jobs().unique_keys(["a", "b"]);
        let page = selection.page(PageRequest::first(9)).await.unwrap();
        Vec::from_iter(page.items.iter().map(SelectedJob::id))
    };
    assert_eq!(found().await, expected);
    for holder in [expected.remove(3), expected.remove(1)] {
        driver.remove(&queue("q"), holder).await.unwrap();
    }
    // Without a holder, nothing leads to the ordering key of `b`.
    expected.truncate(1);
    assert_eq!(found().await, expected);
}

#[tokio::test]
async fn a_selection_by_key_reads_no_list_while_no_job_has_started() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let jobs = Queue::new(driver.clone());
    let backlog = (0..2_000).map(|_| job("q", "x".repeat(500)));
    for some in Vec::from_iter(backlog).chunks(100) {
        driver.push(some.to_vec()).await.unwrap();
    }
    let raw = |key| jobs.enqueue_raw("sync", "1").queue("q").unique_key(key);
    raw("plain").await.unwrap();
    raw("waiting").unique_until_started().await.unwrap();
    let selection = jobs.jobs().unique_keys(["plain", "waiting", "missing"]);
    let before = server.info("total_net_output_bytes").await;
    assert_eq!(selection.count().await.unwrap(), 2);
    let sent = server.info("total_net_output_bytes").await - before;
    assert!(sent < 100_000, "{sent} bytes");
}
