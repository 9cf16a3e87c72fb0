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
async fn a_thousand_keys_fit_into_each_call() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let keyed = |n| NewJob {
        ordering_key: Some(format!("order-{n}")),
        ..unique(&format!("key-{n}"), Duration::ZERO)
    };
    push(&driver, (0..1_000).map(keyed).collect()).await;
    let taken = take(&driver, 1_000).await;
    assert_eq!(taken.len(), 1_000);
    end_all(&driver, taken, |_| Verdict::Ack).await;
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
    assert_eq!(bodies(&driver, 2).await, ["line", "free"]);
    assert_eq!(counts(&driver).await, (2999, 0, 2, 0));
    database.drop().await;
}
