//! What the keys of jobs leave behind, and where the next job of an ordering key goes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{Driver, UniqueKey};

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
