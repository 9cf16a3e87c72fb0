//! Private servers for tests that stop, fill or break them, and short helpers.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    clippy::unwrap_used,
    reason = "each test binary uses its part, and a test fails by panicking"
)]

mod cluster;
mod dead_letter;
mod harness;
mod old;
mod server;
mod wait;
mod work;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use goqueue_core::{
    Config, JobId, QueueName, Result,
    dead_letter::DeadReason,
    driver::{
        Driver, Lease, NewJob, PushOutcome, QueueShare, ReserveRequest, Reserved, Settlement,
        Verdict,
    },
};
use goqueue_redis::RedisDriver;
use tokio::runtime::{Handle, RuntimeFlavor};

pub use cluster::Cluster;
pub use dead_letter::{Hopeless, letter};
pub use goqueue_conformance::server::{Proxy, free_port};
pub use harness::RedisHarness;
pub use old::Old;
pub use server::{Server, line_to, program, shared_url, url_of, url_through};
pub use wait::{GUARD, guarded, persist, until, waits};

pub use work::{Echo, drain, finding, two_jobs, worker};

pub const HOUR: Duration = Duration::from_secs(3_600);
pub const LEASE: Duration = HOUR;
/// The timeouts of a driver whose server is made silent.
pub const SHORT: Duration = Duration::from_secs(1);

pub fn queue(name: &str) -> QueueName {
    QueueName::new(name).unwrap()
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

pub fn request(queue_name: &str, max: usize) -> ReserveRequest {
    ReserveRequest::new(vec![QueueShare::new(queue(queue_name), max)], max, LEASE)
}

pub fn waiting(queue_name: &str, max: usize, wait: Duration) -> ReserveRequest {
    ReserveRequest {
        wait,
        ..request(queue_name, max)
    }
}

/// The calls that core builds on top of a driver, without a cast to `dyn Driver`.
pub trait Dispatch {
    fn reserve(
        &self,
        request: ReserveRequest,
    ) -> impl Future<Output = Result<Vec<Reserved>>> + Send;
    fn push_one(&self, job: NewJob) -> impl Future<Output = Result<PushOutcome>> + Send;
}

impl Dispatch for RedisDriver {
    async fn reserve(&self, request: ReserveRequest) -> Result<Vec<Reserved>> {
        (self as &dyn Driver).reserve(request).await
    }

    async fn push_one(&self, job: NewJob) -> Result<PushOutcome> {
        let driver: Arc<dyn Driver> = Arc::new(self.clone());
        driver.push_one(job).await
    }
}

pub async fn take(driver: &RedisDriver, queue_name: &str, max: usize) -> Vec<Reserved> {
    driver.reserve(request(queue_name, max)).await.unwrap()
}

pub fn ack(lease: &Lease) -> Settlement {
    Settlement {
        lease: lease.clone(),
        verdict: Verdict::Ack,
    }
}

pub fn settled(lease: &Lease, verdict: Verdict) -> Settlement {
    Settlement {
        lease: lease.clone(),
        verdict,
    }
}

pub fn retry(delay: Duration) -> Verdict {
    Verdict::Retry {
        delay,
        error: "went wrong".into(),
    }
}

pub fn dead(error: &str) -> Verdict {
    Verdict::Dead {
        reason: DeadReason::Permanent,
        error: error.into(),
    }
}

pub fn bodies(jobs: &[Reserved]) -> Vec<String> {
    jobs.iter()
        .map(|job| String::from_utf8_lossy(&job.body).into_owned())
        .collect()
}

/// Returns a configuration with which nothing polls, and only a lost call times out. `more`
/// continues the table `[redis]`.
pub fn config(url: &str, more: &str) -> Config {
    // A call that one thread sends while another one closes the connection stays in the channel of
    // the `redis` crate, and only fails by its timeout.
    let has_threads = Handle::try_current()
        .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    let wait = if has_threads { "30s" } else { "5m" };
    let toml = format!(
        "driver = '{url}'\nworker.lease = '1h'\n[redis]\nresponse_timeout = '{wait}'\n\
         connect_timeout = '5m'\npoll_interval = '1h'\n{more}"
    );
    Config::from_toml(&toml).unwrap()
}

pub async fn connect(url: &str) -> RedisDriver {
    guarded(RedisDriver::connect(&config(url, "")))
        .await
        .unwrap()
}

/// Connects a driver with short timeouts. Any call of it may fail on a slow machine.
pub async fn impatient(url: &str) -> RedisDriver {
    let toml = format!(
        "driver = '{url}'\n[redis]\nresponse_timeout = '{SHORT:?}'\nconnect_timeout = '{SHORT:?}'"
    );
    let config = Config::from_toml(&toml).unwrap();
    persist(|| RedisDriver::connect(&config)).await
}

/// Connects a driver that keeps dead letters only for this time.
pub async fn with_retention(url: &str, retention: Duration) -> RedisDriver {
    let config = config(url, &format!("[dead_letter]\nretention = '{retention:?}'"));
    RedisDriver::connect(&config).await.unwrap()
}
