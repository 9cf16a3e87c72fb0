//! Claims under conditions in which other queues on PostgreSQL have become slow or wrong.

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{Driver, Verdict};
use goqueue_postgres::sqlx::{self, Connection};
use tokio::time::Instant;

const ROUNDS: usize = 200;
const ROUND: usize = 1_000;
const CLAIM: usize = 50;

/// Runs jobs in rounds, and returns the duration of a claim in the first and in the last ten rounds:
/// one that is exceeded by nine of ten claims, since a busy machine only makes them slower.
async fn durations(driver: &dyn Driver) -> (Duration, Duration) {
    let mut took = Vec::new();
    for _ in 0..ROUNDS {
        push(driver, (0..ROUND).map(|n| job(n.to_string())).collect()).await;
        for _ in 0..ROUND / CLAIM {
            let since = Instant::now();
            let jobs = claim(driver, CLAIM).await;
            took.push(since.elapsed());
            assert_eq!(jobs.len(), CLAIM);
            settle(driver, &jobs, Verdict::Ack).await;
        }
    }
    let fast = |claims: &[Duration]| {
        let mut claims = claims.to_vec();
        claims.sort_unstable();
        claims[claims.len() / 10]
    };
    let ten = 10 * ROUND / CLAIM;
    (fast(&took[..ten]), fast(&took[took.len() - ten..]))
}

/// The server cannot remove the rows of finished jobs that an old transaction might still read.
#[tokio::test]
async fn an_old_snapshot_does_not_slow_down_claims() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut connection = database.connection().await;
    let mut old = connection
        .begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .await
        .unwrap();
    sqlx::query("SELECT count(*) FROM goqueue_jobs")
        .fetch_one(&mut *old)
        .await
        .unwrap();
    for backlog in [0, ROUND] {
        push(&driver, (0..backlog).map(|_| job("backlog")).collect()).await;
        let (first, last) = durations(&driver).await;
        println!("with a backlog of {backlog}: {first:?}, then {last:?}");
        assert!(
            last <= first * 2,
            "with a backlog of {backlog}: {first:?}, then {last:?}"
        );
    }
    old.commit().await.unwrap();
    database.drop().await;
}

#[tokio::test]
async fn a_claim_takes_no_more_than_its_limit_with_wrong_statistics() {
    let database = Database::new().await;
    let driver = database.driver().await;
    database
        .run("ALTER TABLE goqueue_jobs SET (autovacuum_enabled = off)")
        .await;
    database.run("ANALYZE goqueue_jobs").await;
    for _ in 0..10 {
        push(&driver, (0..1_000).map(|n| job(n.to_string())).collect()).await;
    }
    for _ in 0..1_000 {
        assert_eq!(claim(&driver, 1).await.len(), 1);
    }
    let leased = "SELECT count(*) FROM goqueue_jobs WHERE token IS NOT NULL";
    assert_eq!(database.number(leased).await, 1_000);
    database.drop().await;
}
