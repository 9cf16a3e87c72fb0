//! Batches with long statements.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    DeadLetter, DeadLetters, JobId,
    dead_letter::DeadReason,
    driver::{Driver, LeaseOutcome, NewJob, Reserved, Settlement, Verdict},
};
use goqueue_mysql::{MysqlDeadLetters, MysqlDriver};
use tokio::time::Instant;

async fn end_all(driver: &MysqlDriver, jobs: Vec<Reserved>, verdict: impl Fn(usize) -> Verdict) {
    let ends = jobs.into_iter().enumerate().map(|(n, job)| Settlement {
        lease: job.lease,
        verdict: verdict(n),
    });
    let outcomes = driver.settle(ends.collect()).await.unwrap();
    assert!(outcomes.iter().all(|o| *o == LeaseOutcome::Done));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_errors_of_many_jobs_are_written_down() {
    let server = Server::with(&["--max-allowed-packet=1M"]).await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    let error = "é".repeat(30_000);
    let keyed = |n: u32| NewJob {
        ordering_key: Some(n.to_string()),
        ..job("q", "x")
    };
    push(&driver, (0..40).map(|_| job("q", "x")).collect()).await;
    push(&driver, (0..10).map(keyed).collect()).await;
    let delay = Duration::ZERO;
    end_all(&driver, take(&driver, 50).await, |n| match n % 5 {
        0 => Verdict::Ack,
        _ => Verdict::Retry {
            delay,
            error: error.clone(),
        },
    })
    .await;
    assert_eq!(counts(&driver).await.0, 40);
    end_all(&driver, take(&driver, 50).await, |_| Verdict::Dead {
        reason: DeadReason::Exhausted,
        error: error.clone(),
    })
    .await;
    assert_eq!(counts(&driver).await, (0, 0, 0, 40));

    // Errors passed to a sink have any length.
    let sink = MysqlDeadLetters::connect(database.url(), &database.config())
        .await
        .unwrap();
    let long = DeadLetter::new(
        JobId::new(),
        queue("q"),
        DeadReason::Exhausted,
        "x".repeat(200_000),
        "{}".into(),
    );
    sink.store(long).await.unwrap();
    assert_eq!(counts(&driver).await.3, 41);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_keys_take_little_longer_than_a_hundred() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut took = Vec::new();
    for count in [100, 1_000] {
        let jobs = |n| NewJob {
            ordering_key: Some(format!("lane-{count}-{n}")),
            ..unique(&format!("key-{count}-{n}"), Duration::ZERO)
        };
        let mut best = [Duration::MAX; 3];
        for _ in 0..3 {
            let jobs: Vec<_> = (0..count).map(jobs).collect();
            let since = Instant::now();
            push(&driver, jobs).await;
            best[0] = best[0].min(since.elapsed());
            let since = Instant::now();
            let taken = take(&driver, count).await;
            best[1] = best[1].min(since.elapsed());
            assert_eq!(taken.len(), count);
            let since = Instant::now();
            end_all(&driver, taken, |_| Verdict::Ack).await;
            best[2] = best[2].min(since.elapsed());
        }
        println!("{count} jobs with keys pushed, reserved and acked in {best:?}");
        took.push(best);
    }
    for (hundred, thousand) in took[0].iter().zip(&took[1]) {
        assert!(
            *thousand < *hundred * 30 + Duration::from_millis(50),
            "{took:?}"
        );
    }
    database.is_empty().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_blocked_jobs_hide_no_other_job() {
    let database = Database::new().await;
    let driver = database.driver().await;
    for _ in 0..3 {
        push(&driver, (0..1000).map(|_| ordered("k", "line")).collect()).await;
    }
    push(&driver, vec![job("q", "free")]).await;
    let since = Instant::now();
    assert_eq!(bodies(&driver, 2).await, ["line", "free"]);
    let took = since.elapsed();
    assert!(took < Duration::from_secs(5), "{took:?}");
    assert_eq!(counts(&driver).await, (2999, 0, 2, 0));
    database.drop().await;
}
