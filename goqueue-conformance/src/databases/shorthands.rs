//! Short forms of driver calls, on the queue `q`.

use std::time::Duration;

use goqueue_core::{
    JobId, QueueName,
    driver::{
        ClaimRequest, Driver, NewJob, PushOutcome, QueueShare, ReserveRequest, Reserved,
        Settlement, UniqueKey, Verdict,
    },
};

pub const LEASE: Duration = Duration::from_secs(600);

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
    let request = ClaimRequest::new(vec![share], LEASE);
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

pub fn ordered(key: &str, body: &str) -> NewJob {
    NewJob {
        ordering_key: Some(key.into()),
        ..job(body)
    }
}

pub fn unique(key: &str, hold: Duration) -> NewJob {
    let key = key.into();
    NewJob {
        unique: Some(UniqueKey { key, hold }),
        ..job("unique")
    }
}

/// Reserves up to `max` jobs, as a drain does.
pub async fn take(driver: &dyn Driver, max: usize) -> Vec<Reserved> {
    let request = ReserveRequest::new(vec![QueueShare::new(queue("q"), max)], max, LEASE);
    driver.reserve(request).await.unwrap()
}

pub fn bodies_of(jobs: &[Reserved]) -> Vec<&str> {
    jobs.iter()
        .map(|job| str::from_utf8(&job.body).unwrap())
        .collect()
}

/// How long a test waits for an event before it fails.
pub const HANG: Duration = Duration::from_secs(120);

/// Waits until a condition holds.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(HANG, wait).await.expect(what);
}
