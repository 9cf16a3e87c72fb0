//! Jobs that a scan skips are missed neither by a drain nor by a purge.

use std::{pin::pin, time::Duration};

use crate::support::*;
use goqueue_core::driver::{ClaimRequest, Driver, NewJob, QueueShare};
use goqueue_mysql::sqlx::Executor;
use tokio::time::timeout;

/// Time for a wrong result. The right call cannot end before the lock is released.
const MOMENT: Duration = Duration::from_millis(300);
const LOCK: &str = "BEGIN; SELECT seq FROM goqueue_jobs WHERE seq = 1 FOR UPDATE";

#[tokio::test]
async fn a_drain_finds_a_job_before_the_scan_start() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut other = database.connect().await;
    push(&driver, (0..1_000).map(|_| job("q", "x")).collect()).await;
    take(&driver, 1_000).await;
    let late =
        "INSERT INTO goqueue_jobs (queue, id, body, visible_after) VALUES ('q', '', 'late', 1)";
    let request = || ClaimRequest::new(vec![QueueShare::new(queue("q"), 1)], LEASE);
    until("a claim does not start at the front", async || {
        push(&driver, vec![job("q", "x")]).await;
        take(&driver, 1).await;
        other.execute(late).await.unwrap();
        driver.claim(request()).await.unwrap()[0].jobs.is_empty()
    })
    .await;
    assert_eq!(bodies_of(&take(&driver, 1).await), ["late"]);
    assert!(take(&driver, 1).await.is_empty());
    database.drop().await;
}

#[tokio::test]
async fn a_drain_waits_for_a_locked_job_and_takes_others_meanwhile() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut other = database.connect().await;
    push(&driver, vec![job("q", "locked")]).await;
    other.execute(LOCK).await.unwrap();
    assert!(
        driver
            .has_skipped_jobs(&[queue("empty"), queue("q")])
            .await
            .unwrap()
    );
    let mut drain = pin!(take(&driver, 1));
    assert!(timeout(MOMENT, &mut drain).await.is_err());
    let (jobs, ()) = tokio::join!(drain, push(&driver, vec![job("q", "free")]));
    assert_eq!(bodies_of(&jobs), ["free"]);
    let (jobs, unlocked) = tokio::join!(take(&driver, 1), other.execute("ROLLBACK"));
    unlocked.unwrap();
    assert_eq!(bodies_of(&jobs), ["locked"]);
    database.drop().await;
}

#[tokio::test]
async fn a_purge_waits_for_a_locked_job() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut other = database.connect().await;
    push(
        &driver,
        vec![
            NewJob {
                delay: LEASE,
                ..job("q", "locked")
            },
            job("q", "free"),
        ],
    )
    .await;
    other.execute(LOCK).await.unwrap();
    let name = queue("q");
    let mut purge = driver.inspect().unwrap().purge(&name);
    assert!(timeout(MOMENT, &mut purge).await.is_err());
    other.execute("ROLLBACK").await.unwrap();
    assert_eq!(purge.await.unwrap(), 2);
    database.drop().await;
}
