//! A drain does not wait forever for a job that it has to skip.

use std::{pin::pin, time::Duration};

use crate::support::*;
use goqueue_conformance::databases::skipped_jobs::{LOCK, MOMENT};
use goqueue_core::driver::{Driver, QueueShare, ReserveRequest};
use goqueue_postgres::sqlx::Executor;
use tokio::time::{advance, pause, resume, timeout};

#[tokio::test]
async fn a_job_that_stays_locked_fails_a_drain() {
    let database = Database::new().await;
    let driver: &dyn Driver = &database.driver().await;
    let mut other = database.connection().await;
    push(driver, vec![job("locked")]).await;
    other.execute(LOCK).await.unwrap();
    let request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
    let mut drain = pin!(driver.reserve(request));
    assert!(timeout(MOMENT, &mut drain).await.is_err());
    pause();
    advance(Duration::from_secs(60)).await;
    resume();
    let error = drain.await.unwrap_err();
    assert!(error.to_string().contains("locked job"), "{error}");
    other.execute("ROLLBACK").await.unwrap();
    database.drop().await;
}
