//! The configuration as deserialized, before validation.
//!
//! The doc comments of all keys, here and in the other tables, are the rows of
//! `docs/src/settings.md`.

use std::{
    collections::BTreeMap, fmt::Display, ops::RangeInclusive, path::PathBuf, time::Duration,
};

use serde::Deserialize;

use super::{
    Config, ConfigError, DeadLetterConfig, DriverTables, IDLE_POLLS, MAX_CONCURRENCY, MAX_LEASE,
    MAX_WEIGHT, MIN_LEASE, WorkerConfig, duration,
    encryption::RawEncryption,
    limits::{self, RawLimit},
    password::{Password, Passwords},
    settings::Sources,
};
use crate::{
    dead_letter::DeadLetterMode,
    driver::DriverUrl,
    job::QueueName,
    retry::{DEFAULT_MAX_ATTEMPTS, RetryPolicy},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawConfig {
    /// The [URL of the backend](backends.md#connecting). Default: none, and connecting fails.
    driver: String,
    /// How long a call waits for the backend before it fails. Despite its name, it also applies to
    /// each call for a status, a cancellation, a pause, a step or a batch. Default: `"10s"`.
    #[serde(deserialize_with = "duration::deserialize")]
    enqueue_timeout: Duration,
    worker: RawWorker,
    retry: RawRetry,
    dead_letter: RawDeadLetter,
    state: RawState,
    finished: super::finished::RawFinished,
    limits: BTreeMap<String, RawLimit>,
    encryption: Option<RawEncryption>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawState {
    /// Another backend for [the state store](backends.md#the-state-store). SQS needs it.
    /// Default: none.
    url: Option<String>,
    /// A [file with the password](hosted-services.md#credentials-that-change) for `state.url`.
    /// Default: none.
    password_file: Option<PathBuf>,
}

impl RawState {
    fn passwords(&self) -> Result<Passwords, ConfigError> {
        let key = "state.password_file";
        let mut passwords = Passwords::default();

        match (&self.url, &self.password_file) {
            (_, None) => {}
            (Some(url), Some(file)) => {
                passwords.add(DriverUrl::new(url), Password::file(key, file)?);
            }
            (None, Some(_)) => return Err(ConfigError::new(key, "expected `state.url` beside it")),
        }

        Ok(passwords)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawWorker {
    /// How many jobs one worker runs at a time: 1 to 100,000. Default: `32`.
    concurrency: usize,
    /// The queues to serve, with weights of 1 to 1,000. With
    /// `{ critical = 6, default = 3, low = 1 }`, busy queues are served in the ratio 6 : 3 : 1, and
    /// none starves. `GOQUEUE_WORKER__QUEUES="video=3,mail"` replaces the whole list, and
    /// `GOQUEUE_WORKER__QUEUES__NAME` adds or changes one queue. Default: those of the job types,
    /// and `default`.
    queues: BTreeMap<String, u32>,
    /// How many jobs of [a single queue](limits.md#limits-per-worker) one worker runs at a time, as
    /// in `{ video = 2 }`: 1 to 100,000. Default: no limit beyond `worker.concurrency`.
    queue_concurrency: BTreeMap<String, usize>,
    /// Serves a queue only while all queues with a higher weight are empty. Default: `false`.
    strict: bool,
    /// Serves a [priority](limits.md#priorities) only while the higher ones of its queue are empty,
    /// instead of in the ratio 16 : 4 : 1. Default: `false`.
    strict_priorities: bool,
    /// The time limit of one run, for jobs without a `timeout` of their own. Without it, a run is
    /// stopped once it has been [silent](timeouts.md#runs-that-hang) for 30 minutes. Default: not set.
    #[serde(deserialize_with = "duration::option")]
    timeout: Option<Duration>,
    /// How long the jobs of a killed worker wait until another worker gets them: 100 ms to 12 h. A
    /// worker renews its [leases](concepts.md#leases), so jobs may take longer than this. Default:
    /// `"60s"`.
    #[serde(deserialize_with = "duration::deserialize")]
    lease: Duration,
    /// How long running jobs may continue after the worker is
    /// [told to stop](timeouts.md#graceful-shutdown). Then they are cancelled and return to their
    /// queues. Default: `"20s"`.
    #[serde(deserialize_with = "duration::deserialize")]
    shutdown_grace: Duration,
    /// How many [workers a job may lose](retries-and-dead-letters.md#lost-workers) to crashes: at
    /// least 1. The job becomes a dead letter once it has lost that many, if it was running alone
    /// in the last of these workers. Default: `3`.
    max_lost_workers: u32,
    /// How long a job with an [unknown name](retries-and-dead-letters.md#unknown-job-names) waits
    /// for a worker that has its handler. The same time applies to a job with an [unreadable
    /// payload](changing-a-job-type.md#old-and-new-workers), which waits for a worker that can read
    /// it. After this time, the job becomes a dead letter. Default: `"1d"`.
    #[serde(deserialize_with = "duration::deserialize")]
    unknown_job_timeout: Duration,
    /// Whether a worker [reserves short jobs](workers.md#reserving-ahead) shortly before
    /// it has slots for them. Default: `true`.
    reserve_ahead: bool,
    /// The most jobs to [reserve ahead](workers.md#reserving-ahead), up to 65,535. With
    /// 0, the worker chooses. SQS FIFO queues refuse any other number. Default: `0`.
    prefetch: u16,
    /// How often a worker without jobs polls, for [servers that bill each
    /// request](workers.md#servers-that-bill-each-request): 1 s to 1 h. Default: off.
    #[serde(deserialize_with = "duration::option")]
    idle_poll: Option<Duration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawRetry {
    /// How often a job may run, including the first run. Default: `25`.
    max_attempts: u32,
    /// The delay after the first failure. Default: `"2s"`.
    #[serde(deserialize_with = "given_duration")]
    initial_delay: Option<Duration>,
    /// The factor from one delay to the next: at least 1.0, which makes all delays equal. Default:
    /// `2.0`.
    #[serde(deserialize_with = "given_number")]
    multiplier: Option<f64>,
    /// The longest delay. Default: `"6h"`.
    #[serde(deserialize_with = "given_duration")]
    max_delay: Option<Duration>,
    /// Shortens each delay by a random share of up to this value, so that jobs which failed
    /// together are not retried together: 0.0 to 1.0. Default: 0.2, or none if you set
    /// `initial_delay`, `multiplier` or `max_delay`.
    #[serde(deserialize_with = "given_number")]
    jitter: Option<f64>,
}

/// Unlike a plain `Option`, refuses `inf` and `nan`, which arrive as null.
fn given_number<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<f64>, D::Error> {
    f64::deserialize(input).map(Some)
}

fn given_duration<'de, D: serde::Deserializer<'de>>(
    input: D,
) -> Result<Option<Duration>, D::Error> {
    duration::deserialize(input).map(Some)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawDeadLetter {
    /// `"store"` keeps the jobs that have failed for good. `"discard"` drops them, and logs an
    /// error. Default: `"store"`.
    mode: DeadLetterMode,
    /// How long dead letters are kept. On SQS it is 1 minute to 14 days, and applies to the queues
    /// that goqueue creates. Default: `"14d"`.
    #[serde(deserialize_with = "duration::deserialize")]
    retention: Duration,
}

impl Default for RawConfig {
    fn default() -> Self {
        let config = Config::default();
        Self {
            driver: config.driver.expose().into(),
            enqueue_timeout: config.enqueue_timeout,
            worker: RawWorker::default(),
            retry: RawRetry::default(),
            dead_letter: RawDeadLetter::default(),
            state: RawState::default(),
            finished: Default::default(),
            limits: BTreeMap::new(),
            encryption: None,
        }
    }
}

impl Default for RawWorker {
    fn default() -> Self {
        let WorkerConfig {
            concurrency,
            lease,
            shutdown_grace,
            timeout,
            max_lost_workers,
            unknown_job_timeout,
            strict,
            prefetch,
            reserve_ahead,
            strict_priorities,
            idle_poll,
            ..
        } = WorkerConfig::default();

        Self {
            concurrency,
            lease,
            shutdown_grace,
            timeout,
            max_lost_workers,
            unknown_job_timeout,
            queues: BTreeMap::new(),
            queue_concurrency: BTreeMap::new(),
            strict,
            prefetch,
            reserve_ahead,
            strict_priorities,
            idle_poll,
        }
    }
}

impl Default for RawRetry {
    fn default() -> Self {
        Self {
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            initial_delay: None,
            multiplier: None,
            max_delay: None,
            jitter: None,
        }
    }
}

impl Default for RawDeadLetter {
    fn default() -> Self {
        let DeadLetterConfig { mode, retention } = DeadLetterConfig::default();
        Self { mode, retention }
    }
}

impl TryFrom<RawConfig> for Config {
    type Error = ConfigError;

    fn try_from(raw: RawConfig) -> Result<Self, ConfigError> {
        within(
            "enqueue_timeout",
            raw.enqueue_timeout,
            Duration::from_millis(1),
        )?;

        let mut passwords = raw.state.passwords()?;
        Ok(Self {
            driver: DriverUrl::new(raw.driver),
            enqueue_timeout: raw.enqueue_timeout,
            worker: raw.worker.try_into()?,
            retry: raw.retry.try_into()?,
            dead_letter: DeadLetterConfig {
                mode: raw.dead_letter.mode,
                retention: raw.dead_letter.retention,
            },
            finished: raw.finished.read(&mut passwords)?,
            passwords,
            state: raw.state.url.map(DriverUrl::new),
            limits: limits::read(raw.limits)?,
            encryption: match raw.encryption {
                Some(table) => table.read()?,
                None => Default::default(),
            },
            tables: DriverTables::default(),
            sources: Sources::default(),
            is_for_diagnosis: false,
        })
    }
}

impl TryFrom<RawWorker> for WorkerConfig {
    type Error = ConfigError;

    fn try_from(raw: RawWorker) -> Result<Self, ConfigError> {
        if !(1..=MAX_CONCURRENCY).contains(&raw.concurrency) {
            let problem = format!("expected 1 to {MAX_CONCURRENCY}, got {}", raw.concurrency);
            return Err(ConfigError::new("worker.concurrency", problem));
        }

        within("worker.lease", raw.lease, MIN_LEASE)?;
        if raw.lease > MAX_LEASE {
            let problem = format!("expected at most {MAX_LEASE:?}, got {:?}", raw.lease);
            return Err(ConfigError::new("worker.lease", problem));
        }

        if let Some(timeout) = raw.timeout {
            within("worker.timeout", timeout, Duration::from_millis(1))?;
        }
        if let Some(given) = raw.idle_poll.filter(|time| !IDLE_POLLS.contains(time)) {
            let problem = format!("expected 1s to 1h, got {given:?}");
            return Err(ConfigError::new("worker.idle_poll", problem));
        }
        if raw.max_lost_workers == 0 {
            let problem = "expected at least 1, got 0";
            return Err(ConfigError::new("worker.max_lost_workers", problem));
        }

        Ok(Self {
            concurrency: raw.concurrency,
            lease: raw.lease,
            shutdown_grace: raw.shutdown_grace,
            timeout: raw.timeout,
            max_lost_workers: raw.max_lost_workers,
            unknown_job_timeout: raw.unknown_job_timeout,
            queues: by_queue("worker.queues", raw.queues, "a weight of ", 1..=MAX_WEIGHT)?,
            queue_concurrency: by_queue(
                "worker.queue_concurrency",
                raw.queue_concurrency,
                "",
                1..=MAX_CONCURRENCY,
            )?,
            strict: raw.strict,
            prefetch: raw.prefetch,
            reserve_ahead: raw.reserve_ahead,
            strict_priorities: raw.strict_priorities,
            idle_poll: raw.idle_poll,
        })
    }
}

impl TryFrom<RawRetry> for RetryPolicy {
    type Error = ConfigError;

    fn try_from(raw: RawRetry) -> Result<Self, ConfigError> {
        let refuse = |key: &str, given: &dyn std::fmt::Display, allowed: &str| {
            Err(ConfigError::new(
                format!("retry.{key}"),
                format!("expected {allowed}, got {given}"),
            ))
        };

        if raw.max_attempts == 0 {
            return refuse("max_attempts", &0, "at least 1 (the first run counts)");
        }

        // Each setter of a delay also removes the default jitter.
        let mut policy = raw
            .initial_delay
            .map_or_else(Self::default, Self::exponential);
        if let Some(multiplier) = raw.multiplier {
            if !(multiplier >= 1.0 && multiplier.is_finite()) {
                return refuse("multiplier", &multiplier, "a finite number of at least 1.0");
            }
            policy = policy.multiplier(multiplier);
        }
        if let Some(max_delay) = raw.max_delay {
            policy = policy.max_delay(max_delay);
        }
        if let Some(jitter) = raw.jitter {
            if !(0.0..=1.0).contains(&jitter) {
                return refuse("jitter", &jitter, "0.0 to 1.0");
            }
            policy = policy.jitter(jitter);
        }

        Ok(policy.max_attempts(raw.max_attempts))
    }
}

/// Validates a table with a number for each queue. `what` comes before the range in an error.
fn by_queue<T: PartialOrd + Display>(
    table: &str,
    given: BTreeMap<String, T>,
    what: &str,
    allowed: RangeInclusive<T>,
) -> Result<BTreeMap<QueueName, T>, ConfigError> {
    let check = |(name, number): (String, T)| {
        let key = format!("{table}.{name}");
        if !allowed.contains(&number) {
            let problem = format!(
                "expected {what}{} to {}, got {number}",
                allowed.start(),
                allowed.end()
            );
            return Err(ConfigError::new(key, problem));
        }

        let name = QueueName::new(name).map_err(|e| ConfigError::new(key, e.to_string()))?;
        Ok((name, number))
    };

    given.into_iter().map(check).collect()
}

fn within(key: &str, given: Duration, least: Duration) -> Result<(), ConfigError> {
    if given >= least {
        return Ok(());
    }
    Err(ConfigError::new(
        key,
        format!("expected at least {least:?}, got {given:?}"),
    ))
}
