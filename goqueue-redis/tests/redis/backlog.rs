//! A large backlog of due jobs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{Driver, Inspect};
use tokio::time::sleep;

#[tokio::test]
async fn a_backlog_of_due_retries_is_promoted_once_by_several_at_once() {
    const JOBS: usize = 2_500;
    let server = Server::with(&["--appendfsync", "everysec"]).await;
    let driver = connect(&server.url()).await;
    for chunk in 0..JOBS / 500 {
        let jobs = (0..500).map(|n| {
            let mut job = job("q", format!("{:0100}", chunk * 500 + n));
            job.delay = Duration::from_millis(10);
            job
        });
        driver.push(jobs.collect()).await.unwrap();
    }
    sleep(Duration::from_millis(20)).await;
    let pollers = (0..3).map(|_| {
        let driver = driver.clone();
        tokio::spawn(async move {
            let mut promoted = 0;
            loop {
                let done = driver.maintain(&[queue("q")]).await.unwrap();
                assert!(done.promoted <= 500, "{done:?}");
                promoted += done.promoted;
                if !done.next.is_zero() {
                    return promoted;
                }
            }
        })
    });
    let mut promoted = 0;
    for poller in pollers.collect::<Vec<_>>() {
        promoted += poller.await.unwrap();
    }
    assert_eq!(promoted, JOBS as u64);
    assert_eq!(driver.stats(&queue("q")).await.unwrap().ready, JOBS as u64);
}
