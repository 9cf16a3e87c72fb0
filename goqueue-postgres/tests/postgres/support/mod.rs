//! Databases, private servers and shorthands for tests.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "each test binary uses its part"
)]

mod database;
mod harness;
mod server;

use std::time::Duration;

use goqueue_core::{
    JobId, QueueName,
    driver::{
        ClaimRequest, Driver, NewJob, PushOutcome, QueueShare, Reserved, Settlement, Verdict,
    },
};

pub use database::{Database, address_of, server_url};
pub use harness::PostgresHarness;
pub use server::Server;

pub fn queue(name: &str) -> QueueName {
    QueueName::new(name).unwrap()
}

pub fn job(body: impl Into<String>) -> NewJob {
    NewJob {
        id: JobId::new(),
        queue: queue("q"),
        body: body.into().into(),
        delay: Duration::ZERO,
        ordering_key: None,
        unique: None,
    }
}

pub async fn push(driver: &dyn Driver, jobs: Vec<NewJob>) {
    for outcome in driver.push(jobs).await.unwrap() {
        assert!(matches!(outcome, PushOutcome::Stored), "{outcome:?}");
    }
}

/// Claims up to `max` jobs.
pub async fn claim(driver: &dyn Driver, max: usize) -> Vec<Reserved> {
    let share = QueueShare::new(queue("q"), max);
    let request = ClaimRequest::new(vec![share], Duration::from_secs(30));
    let mut claims = driver.claim(request).await.unwrap();
    claims.remove(0).jobs
}

pub async fn settle(driver: &dyn Driver, jobs: &[Reserved], verdict: Verdict) {
    let settle = |job: &Reserved| Settlement {
        lease: job.lease.clone(),
        verdict: verdict.clone(),
    };
    driver
        .settle(jobs.iter().map(settle).collect())
        .await
        .unwrap();
}
