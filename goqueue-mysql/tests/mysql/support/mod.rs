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
mod kind;
pub mod log_harness;
mod server;

use std::time::Duration;

use bytes::Bytes;
use goqueue_core::{
    Config, JobId, QueueName, Result,
    dead_letter::DeadReason,
    driver::{
        Driver, Lease, LeaseOutcome, NewJob, QueueShare, QueueStats, ReserveRequest, Reserved,
        Settlement, Verdict,
    },
};
use goqueue_log::GroupName;
use goqueue_mysql::MysqlDriver;

pub use database::{Database, server_url};
pub use goqueue_conformance::databases::shorthands::{
    HANG, LEASE, push, queue, take, unique, until,
};
pub use harness::MysqlHarness;
pub use kind::Kind;
pub use log_harness::MysqlLogHarness;
pub use server::{Server, line_to};

pub fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

pub fn job(queue_name: &str, body: impl Into<Bytes>) -> NewJob {
    NewJob {
        id: JobId::new(),
        queue: queue(queue_name),
        body: body.into(),
        delay: Duration::ZERO,
        ordering_key: None,
        unique: None,
    }
}

pub fn ordered(key: &str, body: impl Into<Bytes>) -> NewJob {
    NewJob {
        ordering_key: Some(key.into()),
        ..job("q", body)
    }
}

pub fn request(queue_name: &str, max: usize) -> ReserveRequest {
    ReserveRequest::new(vec![QueueShare::new(queue(queue_name), max)], max, LEASE)
}

pub fn waiting(queue_name: &str, max: usize, wait: Duration) -> ReserveRequest {
    ReserveRequest {
        wait,
        ..request(queue_name, max)
    }
}

pub async fn reserve(driver: &MysqlDriver, request: ReserveRequest) -> Result<Vec<Reserved>> {
    let driver: &dyn Driver = driver;
    driver.reserve(request).await
}

/// Reserves up to `max` jobs and returns their bodies.
pub async fn bodies(driver: &MysqlDriver, max: usize) -> Vec<String> {
    bodies_of(&take(driver, max).await)
}

pub fn bodies_of(jobs: &[Reserved]) -> Vec<String> {
    jobs.iter()
        .map(|job| String::from_utf8_lossy(&job.body).into_owned())
        .collect()
}

pub async fn end(driver: &MysqlDriver, job: &Reserved, verdict: Verdict) -> LeaseOutcome {
    let settlement = Settlement {
        lease: job.lease.clone(),
        verdict,
    };
    driver.settle(vec![settlement]).await.unwrap()[0]
}

pub async fn ack(driver: &MysqlDriver, job: &Reserved) {
    assert_eq!(end(driver, job, Verdict::Ack).await, LeaseOutcome::Done);
}

pub fn retry(delay: Duration) -> Verdict {
    Verdict::Retry {
        delay,
        error: "it failed".into(),
    }
}

pub fn release() -> Verdict {
    Verdict::Release {
        delay: Duration::ZERO,
    }
}

pub fn dead() -> Verdict {
    Verdict::Dead {
        reason: DeadReason::Permanent,
        error: "it is bad".into(),
    }
}

pub async fn stats(driver: &MysqlDriver) -> QueueStats {
    driver.inspect().unwrap().stats(&queue("q")).await.unwrap()
}

/// Returns the numbers of ready, scheduled, running and dead jobs.
pub async fn counts(driver: &MysqlDriver) -> (u64, u64, u64, u64) {
    let stats = stats(driver).await;
    (stats.ready, stats.scheduled, stats.running, stats.dead)
}

/// Returns a configuration with the settings in `toml`, whose other timeouts suit a slow machine.
pub fn config_of(url: &str, toml: &str) -> Config {
    let (before, after) = toml.split_once("[mysql]").unwrap_or((toml, ""));
    let unless = |key, line| if toml.contains(key) { "" } else { line };
    let lines = [
        &*format!("driver = \"{url}\""),
        unless("worker", "worker.lease = '10m'"),
        before,
        "[mysql]",
        unless("acquire_timeout", "acquire_timeout = '3m'"),
        unless("answer_timeout", "answer_timeout = '3m'"),
        unless("idle_timeout", "idle_timeout = '20m'"),
        after,
    ];
    Config::from_toml(&lines.join("\n")).unwrap()
}
