//! The services for tests, and short helpers.

#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    clippy::unwrap_used,
    reason = "each test binary uses its part, and a test fails by panicking"
)]

mod answering;
mod harness;
mod proxy;

use std::time::Duration;

use bytes::Bytes;
use goqueue_core::{
    Config, JobId, QueueName,
    dead_letter::DeadReason,
    driver::{
        Driver, Lease, LeaseOutcome, NewJob, QueueShare, ReserveRequest, Reserved, Settlement,
        Verdict,
    },
};
use goqueue_sqs::SqsDriver;
use tokio::time::Instant;

pub use answering::answering;
pub use harness::{Kind, Service, SqsHarness};
pub use proxy::{Instead, Policy, Proxy};

/// The fast service, which rejects expired receipt handles.
pub const MINISTACK: Service = Service {
    name: "ministack",
    variable: "GOQUEUE_TEST_SQS_URL",
};

/// The service that enforces limits.
pub const LOCALSTACK: Service = Service {
    name: "localstack",
    variable: "GOQUEUE_TEST_SQS_STRICT_URL",
};

/// A lease that does not expire during a test.
pub const LEASE: Duration = Duration::from_secs(600);
/// A test that waits this long for an event hangs.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Declares a test per service for an `async fn(Service)`.
macro_rules! on_services {
    ($test:ident) => {
        mod $test {
            #[tokio::test]
            async fn ministack() {
                super::$test(crate::support::MINISTACK).await;
            }

            #[tokio::test]
            async fn localstack() {
                super::$test(crate::support::LOCALSTACK).await;
            }
        }
    };
}
pub(crate) use on_services;

/// Waits until a condition holds.
pub async fn until(holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "the condition never held");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Runs a test again in a process that has no credentials of the machine, and does not ask for
/// instance metadata. Returns `false` in that process.
pub fn ran_isolated(test: &str) -> bool {
    const MARK: &str = "GOQUEUE_TEST_SQS_ISOLATED";
    if std::env::var_os(MARK).is_some() {
        return false;
    }
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test]).env_clear().env(MARK, "1");
    let output = command
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stdout);
    assert!(output.contains("ok. 1 passed"), "{output}");
    true
}

/// Returns a configuration with long timeouts, and additional settings in the table `[sqs]`.
pub fn config(url: &str, table: &str) -> Config {
    let mut text = format!(
        "enqueue_timeout = '2m'\nworker.lease = '2m'\n[sqs]\nconnect_timeout = '60s'\n{table}\n"
    );
    if !table.contains("response_timeout") {
        text += "response_timeout = '60s'";
    }
    Config::from_toml(&text).unwrap().with_driver(url)
}

/// Connects a queue with long timeouts.
pub async fn client(url: &str) -> goqueue_core::Queue {
    goqueue_core::Queue::connect(&config(url, ""))
        .await
        .unwrap()
}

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

/// Reserves up to `max` jobs, and waits for the first one.
pub async fn reserve(
    driver: &SqsDriver,
    queue_name: &str,
    max: usize,
    wait: Duration,
) -> Vec<Reserved> {
    let request = ReserveRequest {
        wait,
        ..ReserveRequest::new(vec![QueueShare::new(queue(queue_name), max)], max, LEASE)
    };
    let driver: &dyn Driver = driver;
    driver.reserve(request).await.unwrap()
}

pub async fn take(driver: &SqsDriver, queue_name: &str, max: usize) -> Vec<Reserved> {
    reserve(driver, queue_name, max, Duration::ZERO).await
}

/// Returns the next job, within `patience`.
pub async fn next(driver: &SqsDriver, queue_name: &str, patience: Duration) -> Reserved {
    let until = Instant::now() + patience;
    while Instant::now() < until {
        if let Some(job) = take(driver, queue_name, 1).await.pop() {
            return job;
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    panic!("no job of `{queue_name}` came within {patience:?}");
}

pub async fn settle(driver: &SqsDriver, lease: &Lease, verdict: Verdict) -> LeaseOutcome {
    let lease = lease.clone();
    let settlement = Settlement { lease, verdict };
    driver.settle(vec![settlement]).await.unwrap()[0]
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

pub async fn connect(url: &str) -> SqsDriver {
    connect_with(url, "").await
}

/// Connects with additional settings in the table `[sqs]`.
pub async fn connect_with(url: &str, table: &str) -> SqsDriver {
    SqsDriver::connect(&config(url, table)).await.unwrap()
}

/// Creates an SDK client for the service of a URL, for calls outside of the driver.
pub fn raw(url: &str) -> aws_sdk_sqs::Client {
    let endpoint = url
        .split("endpoint=")
        .nth(1)
        .unwrap()
        .split('&')
        .next()
        .unwrap();
    let config = aws_sdk_sqs::Config::builder()
        .behavior_version_latest()
        .region(aws_sdk_sqs::config::Region::new("us-east-1"))
        .credentials_provider(aws_sdk_sqs::config::Credentials::new(
            "k", "s", None, None, "test",
        ))
        .timeout_config(aws_config::timeout::TimeoutConfig::disabled())
        .endpoint_url(endpoint);
    aws_sdk_sqs::Client::from_conf(config.build())
}

/// Returns the name on SQS of a queue of a driver URL.
pub fn on_sqs(url: &str, name: &str) -> String {
    let prefix = url
        .split("us-east-1/")
        .nth(1)
        .unwrap()
        .split('?')
        .next()
        .unwrap();
    let suffix = if url.contains("fifo=true") {
        ".fifo"
    } else {
        ""
    };
    format!("{prefix}{name}{suffix}")
}

/// Returns the URL on SQS of a queue.
pub async fn url_of(url: &str, name: &str) -> String {
    let answer = raw(url)
        .get_queue_url()
        .queue_name(on_sqs(url, name))
        .send()
        .await;
    answer.unwrap().queue_url.unwrap()
}
