//! Jobs whose leases have expired.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use goqueue_core::driver::{Driver, Inspect};

use crate::support::*;

#[tokio::test]
async fn jobs_whose_leases_were_extended_together_come_back_in_their_order() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let names = Vec::from_iter((0..40).map(|n| format!("job {n}")));
    let jobs = names.iter().map(|name| job("q", name.clone()));
    driver.push(jobs.collect()).await.unwrap();
    let mut leases = Vec::new();
    for _ in 0..4 {
        leases.extend(
            take(&driver, "q", 10)
                .await
                .into_iter()
                .map(|job| job.lease),
        );
    }
    leases.reverse();
    driver
        .extend(leases, Duration::from_millis(1))
        .await
        .unwrap();
    guarded(until(async || {
        driver.maintain(&[queue("q")]).await.unwrap();
        driver.stats(&queue("q")).await.unwrap().ready == 40
    }))
    .await;
    assert_eq!(bodies(&take(&driver, "q", 40).await), names);
}
