//! Bounded commands: a batch is one call, and a large queue is processed in chunks, so that the
//! server is never blocked.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_core::driver::{
    ClaimRequest, Driver, Inspect, JobState, LeaseOutcome, PageRequest, QueueShare, Removal,
    Selection,
};

const MANY: usize = 2_000;

/// Returns the number of scripts run since the last call.
async fn scripts(server: &Server) -> u64 {
    let calls = server.calls().await;
    server.ask("CONFIG RESETSTAT").await;
    let evals = calls.iter().filter(|(name, _)| name.starts_with("eval"));
    evals.map(|(_, calls)| calls).sum()
}

#[tokio::test]
async fn a_batch_is_one_call() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    // The first call of each script loads it.
    driver.push(vec![job("q", "warm")]).await.unwrap();
    let warm = take(&driver, "q", 1).await;
    driver
        .extend(vec![warm[0].lease.clone()], LEASE)
        .await
        .unwrap();
    driver.settle(vec![ack(&warm[0].lease)]).await.unwrap();
    scripts(&server).await;

    for size in [1, 100, driver.capabilities().batch.jobs] {
        let jobs = (0..size).map(|n| job("q", format!("{n}"))).collect();
        driver.push(jobs).await.unwrap();
        assert_eq!(scripts(&server).await, 1, "a push of {size}");
        let taken = take(&driver, "q", size).await;
        assert_eq!(taken.len(), size);
        assert_eq!(scripts(&server).await, 1, "a reservation of {size}");
        let leases = taken.iter().map(|job| job.lease.clone()).collect();
        driver.extend(leases, LEASE).await.unwrap();
        assert_eq!(scripts(&server).await, 1, "an extension of {size}");
        let outcomes = driver
            .settle(taken.iter().map(|job| ack(&job.lease)).collect())
            .await
            .unwrap();
        assert!(outcomes.iter().all(|its| *its == LeaseOutcome::Done));
        assert_eq!(scripts(&server).await, 1, "a settlement of {size}");
    }
}

#[tokio::test]
async fn a_claim_of_large_jobs_is_a_few_megabytes() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    const MEGABYTE: usize = 1 << 20;
    for _ in 0..8 {
        let large = job("q", "x".repeat(MEGABYTE));
        driver.push(vec![large]).await.unwrap();
    }
    let shares = vec![QueueShare::new(queue("q"), 20)];
    let claims = driver
        .claim(ClaimRequest::new(shares, LEASE))
        .await
        .unwrap();
    let count = claims[0].jobs.len();
    assert!((3..=5).contains(&count), "{count} jobs");
    assert!(claims[0].has_more);
    assert_eq!(take(&driver, "q", 20).await.len(), 8 - count);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_queue_is_gone_through_in_pieces() {
    let server = Server::with(&["--appendfsync", "no"]).await;
    let driver = connect(&server.url()).await;
    let q = queue("q");
    let most = driver.capabilities().batch.jobs;
    for _ in 0..MANY / most {
        driver
            .push((0..most).map(|_| job("q", "x")).collect())
            .await
            .unwrap();
        let taken = take(&driver, "q", most).await;
        let deaths = taken
            .iter()
            .map(|job| settled(&job.lease, dead("it is bad")));
        driver.settle(deaths.collect()).await.unwrap();
        driver
            .push((0..most).map(|_| job("q", "x")).collect())
            .await
            .unwrap();
        let taken = take(&driver, "q", most).await;
        let late = |job: &goqueue_core::driver::Reserved| {
            settled(&job.lease, retry(std::time::Duration::from_secs(3600)))
        };
        driver
            .settle(taken.iter().map(late).collect())
            .await
            .unwrap();
    }
    let stats = driver.stats(&q).await.unwrap();
    assert_eq!((stats.dead, stats.scheduled), (MANY as u64, MANY as u64));
    scripts(&server).await;

    let mut page = PageRequest::first(500);
    let mut listed = 0;
    loop {
        let letters = driver.dead_letters(&q, page.clone()).await.unwrap();
        assert!(letters.items.len() <= 500);
        listed += letters.items.len();
        page.after = letters.next;
        if page.after.is_none() {
            break;
        }
    }
    assert_eq!(listed, MANY);
    let first = PageRequest::first(10);
    let found = driver.peek(&q, JobState::Scheduled, first).await.unwrap();
    assert_eq!(found.items.len(), 10);

    scripts(&server).await;
    let requeued = driver.requeue_dead(&q, Selection::All).await.unwrap();
    assert_eq!(requeued, MANY as u64);
    let calls = scripts(&server).await;
    assert!(calls >= (MANY / 500) as u64, "requeued in {calls} calls");
    let purged = driver.purge(&q).await.unwrap();
    assert_eq!(purged, 2 * MANY as u64);
    let calls = scripts(&server).await;
    assert!(calls >= (2 * MANY / 500) as u64, "purged in {calls} calls");

    let all = server.calls().await;
    assert!(!all.iter().any(|(name, _)| name == "keys"), "{all:?}");
}

#[tokio::test]
async fn one_job_is_found_anywhere_in_a_large_queue() {
    let server = Server::with(&["--appendfsync", "no"]).await;
    let driver = connect(&server.url()).await;
    let q = queue("q");
    // More than one call reads.
    const MANY: usize = 5_000;
    let mut jobs: Vec<_> = (0..MANY).map(|n| job("q", format!("{n}"))).collect();
    // As if it was created long before it became due.
    jobs[MANY / 2].id = uuid::Uuid::from_u128(1).into();
    let ids = [0, MANY / 2, MANY - 1].map(|at| jobs[at].id);
    for jobs in jobs.chunks(500) {
        driver.push(jobs.to_vec()).await.unwrap();
    }
    for id in ids {
        let found = driver.job(&q, id).await.unwrap().unwrap();
        assert_eq!((found.id, found.state), (id, JobState::Ready));
        let removed = driver.remove(&q, id).await.unwrap();
        assert_eq!(removed, Removal::Removed(found.body));
        assert_eq!(driver.remove(&q, id).await.unwrap(), Removal::Missing);
    }
    assert_eq!(driver.stats(&q).await.unwrap().ready, MANY as u64 - 3);
}
