//! Jobs that a scan skips are missed neither by a drain nor by a purge.

use std::{pin::pin, time::Duration};

use goqueue_core::driver::{ClaimRequest, Driver, NewJob, QueueShare};
use tokio::time::timeout;

use super::{Database, shorthands::*};

/// How long a test waits to catch a call that returns too early. A correct call cannot return
/// before the lock is released.
pub const MOMENT: Duration = Duration::from_millis(300);
/// Locks the first job.
pub const LOCK: &str = "BEGIN; SELECT seq FROM goqueue_jobs WHERE seq = 1 FOR UPDATE";

pub async fn a_drain_finds_a_job_before_the_scan_start<D: Database>() {
    let database = D::create().await;
    let driver = D::driver(&database.config()).await;
    let mut other = database.connection().await;

    push(&driver, (0..1_000).map(|_| job("x")).collect()).await;
    take(&driver, 1_000).await;

    let request = || ClaimRequest::new(vec![QueueShare::new(queue("q"), 1)], LEASE);
    until("a claim does not start at the front", async || {
        push(&driver, vec![job("x")]).await;
        take(&driver, 1).await;
        D::execute(&mut other, D::INSERT_LATE_JOB).await;
        driver.claim(request()).await.unwrap()[0].jobs.is_empty()
    })
    .await;

    assert_eq!(bodies_of(&take(&driver, 1).await), ["late"]);
    assert!(take(&driver, 1).await.is_empty());
    database.remove().await;
}

pub async fn a_drain_waits_for_a_locked_job_and_takes_others_meanwhile<D: Database>() {
    let database = D::create().await;
    let driver = D::driver(&database.config()).await;
    let mut other = database.connection().await;

    push(&driver, vec![job("locked")]).await;
    D::execute(&mut other, LOCK).await;
    assert!(
        driver
            .has_skipped_jobs(&[queue("empty"), queue("q")])
            .await
            .unwrap()
    );

    let mut drain = pin!(take(&driver, 1));
    assert!(timeout(MOMENT, &mut drain).await.is_err());
    let (jobs, ()) = tokio::join!(drain, push(&driver, vec![job("free")]));
    assert_eq!(bodies_of(&jobs), ["free"]);

    let (jobs, ()) = tokio::join!(take(&driver, 1), D::execute(&mut other, "ROLLBACK"));
    assert_eq!(bodies_of(&jobs), ["locked"]);
    database.remove().await;
}

pub async fn a_purge_waits_for_a_locked_job<D: Database>() {
    let database = D::create().await;
    let driver = D::driver(&database.config()).await;
    let mut other = database.connection().await;

    push(
        &driver,
        vec![
            NewJob {
                delay: LEASE,
                ..job("locked")
            },
            job("free"),
        ],
    )
    .await;
    D::execute(&mut other, LOCK).await;

    let name = queue("q");
    let mut purge = driver.inspect().unwrap().purge(&name);
    assert!(timeout(MOMENT, &mut purge).await.is_err());

    D::execute(&mut other, "ROLLBACK").await;
    assert_eq!(purge.await.unwrap(), 2);
    database.remove().await;
}
