//! Background jobs, stored in Redis, PostgreSQL, MySQL, SQLite, Amazon SQS or memory.
//!
//! A job is a serializable type with a handler. Enqueueing stores it in a backend, and a worker in
//! the same or another program runs its handler.
//!
// A separate program, since doctests in one program share their job names.
#![cfg_attr(feature = "memory", doc = "```standalone_crate")]
#![cfg_attr(not(feature = "memory"), doc = "```no_run")]
//! use goqueue::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize, Job)]
//! #[job(name = "mail.welcome", queue = "mail", max_attempts = 5, timeout = "30s")]
//! struct WelcomeMail { user_id: u64 }
//!
//! impl Handler for WelcomeMail {
//!     async fn handle(self, _cx: JobContext) -> JobResult {
//!         println!("welcome, user {}", self.user_id);
//!         Ok(())
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> goqueue::Result<()> {
//!     let queue = Queue::connect(&Config::load()?.with_driver("memory://")).await?;
//!     queue.enqueue(WelcomeMail { user_id: 1 }).await?;
//!     let report = Worker::builder(&queue).build()?.drain().await?;
//!     assert_eq!(report.finished, 1);
//!     Ok(())
//! }
//! ```
//!
//! [`Worker::drain`] returns when no job is due. A service calls
//! `run_until(goqueue::shutdown_signal())` instead. [`Config::load`] reads the URL of the backend
//! and the other settings from `goqueue.toml` and the environment.
//!
//! # Guarantees on every backend
//!
//! - **At-least-once delivery.** A job runs until it succeeds, becomes a dead letter, or is dropped
//!   by a setting that logs it. It may run more than once, so make handlers idempotent;
//!   [`JobContext::id`] is the same on every attempt.
//! - **Exclusive leases.** A worker that lost its lease cannot overwrite what another worker did
//!   since. On SQS, a standard queue may deliver a job twice at once, and a late acknowledgement
//!   may go unnoticed.
//! - **One retry schedule** on every backend: see [`RetryPolicy`].
//! - **No ignored settings.** What a backend does not support returns [`Error::Unsupported`].
//!
//! # Cargo features
//!
//! Each driver is a feature. The URL that you connect to selects the driver.
//!
//! | feature | backend | URL |
//! | --- | --- | --- |
//! | `memory` (default) | the memory of the process; also adds the module `testing` | `memory://` |
//! | `postgres` | PostgreSQL | `postgres://`, `postgresql://` |
//! | `mysql` | MySQL and MariaDB | `mysql://` |
//! | `sqlite` | SQLite | `sqlite://` |
//! | `redis` | Redis, Valkey and Redis Cluster | `redis://`, `rediss://`, `redis+unix://`, `redis-cluster://`, `rediss-cluster://`, `redis-sentinel://`, `rediss-sentinel://` |
//! | `sqs` | Amazon SQS | `sqs://` |
//! | `sqs-profiles` | Amazon SQS, with AWS profiles that use SSO or `credential_process` | `sqs://` |
//!
//! If a driver is not compiled in, connecting to its URL returns an error that names the feature.
//! [`Queue::new`] accepts your own driver.
//!
//! | feature | what it adds |
//! | --- | --- |
//! | `middleware` (default) | the included layers in [`middleware`]: logs, traces, timeouts, rate limits and more |
//! | `metrics` | metrics through the `metrics` crate; enables `middleware` |
//! | `opentelemetry` | OpenTelemetry traces from the enqueue to the run; enables `middleware` |
//! | `web` | the module `web`: the dashboard, as a tower service |
//! | `serve` | the module `serve`: the HTTP API, handlers in other languages, and probes; enables `web` |
//! | `encryption` | `codec::Keys`, which encrypts payloads, and the settings in `[encryption]` |
//! | `compression` | `codec::Compression`, which compresses payloads |
//! | `job-logs` | `JobLogs`, which keeps what a handler logs with its finished job |
//! | `anyhow` | `?` converts a [`JobError`] into an `anyhow::Error` |
//! | `eyre` | `?` converts a [`JobError`] into an `eyre::Report` |
//! | `log` | the module `log`: the message log, in memory or with `mysql`; also its page in the dashboard, its problems and its traces |
//!
//! TLS uses rustls with aws-lc. For ring instead, build with `RUSTFLAGS="--cfg goqueue_ring"`.
//!
//! # Overview
//!
//! - [`prelude`]: the imports for most programs.
//! - [`Queue`] enqueues jobs, [`WorkerBuilder`] sets up the [`Worker`] that runs them, and
//!   [`JobContext`] is what a handler works with. Each of their pages lists its calls by task.
//! - [`JobError`]: retry, snooze, discard and the other results of a handler besides `Ok(())`.
//! - [`derive@Job`]: the attributes of a job type.
//! - [`schedule`]: jobs at regular times.
//! - [`batch`], [`workflow`] and [`step`]: work that consists of several jobs, or of several parts.
//! - [`wait`]: jobs that sleep, or wait for a signal or a child job.
//! - [`limit`]: how many jobs may run or start, over all workers.
//! - [`BulkHandler`]: many jobs in one call.
//! - [`OutputHandler`]: a handler that returns a value.
//! - [`JobRef`]: the status, the progress and the result of one job, and how to cancel it.
//! - [`select`]: listing, cancelling, retrying and moving many jobs.
//! - [`finished`]: what has happened to a job, found by id, tag or name.
//! - [`transaction`]: enqueueing in your own SQL transaction.
//! - [`Mover`]: an outbox, and moving a backlog to another backend.
//! - [`codec`]: encryption and compression of payloads and outputs.
//! - [`config`]: the configuration file and its variables.
//! - [`middleware`]: layers around every job.
//! - [`driver`]: the traits that a backend implements.
#![cfg_attr(feature = "memory", doc = "- [`testing`]: tests of your jobs.")]
#![cfg_attr(feature = "web", doc = "- [`web`]: the dashboard.")]
#![cfg_attr(
    feature = "serve",
    doc = "- [`serve`]: the HTTP API, handlers in other languages, and probes."
)]
#![cfg_attr(
    feature = "log",
    doc = "- [`log`]: the message log, with partitions and consumer groups."
)]
//!
//! The search also knows names from Sidekiq, Celery, Oban and BullMQ, such as `perform_in`,
//! `countdown`, `insert_all` and `addBulk`.
//!
//! Most examples on the pages of the modules hide their imports. Where one imports from
//! `goqueue_core`, write `goqueue` instead. Likewise, `goqueue_redis` is `goqueue::redis`, and so
//! on.
//!
//! # Guides
//!
//! The guides are in the directory `docs/src` of the repository. `SUMMARY.md` there lists all of
//! them.
//!
//! | topic | pages in `docs/src` |
//! | --- | --- |
//! | first steps | `getting-started.md`, `concepts.md` |
//! | adding goqueue to a program | `real-service.md`, `existing-applications.md` |
//! | choosing a backend | `backends.md`, `guarantees.md` |
//! | retries and dead letters | `retries-and-dead-letters.md` |
//! | timeouts, shutdown and leases | `timeouts.md` |
//! | status, results and progress | `results.md` |
//! | enqueueing in a transaction | `transactional-enqueue.md` |
//! | an effect that happens exactly once | `exactly-once.md` |
//! | unique and ordering keys | `keys.md` |
//! | schedules | `schedules.md` |
//! | batches and workflows | `batches-and-workflows.md` |
//! | steps and waits | `waits.md`, `steps-in-production.md` |
//! | limits and priorities | `limits.md` |
//! | bulk handlers and other recipes | `recipes.md` |
//! | middleware and metrics | `middleware.md`, `metrics.md` |
//! | tests | `testing-your-jobs.md` |
//! | configuration | `configuration.md`, `settings.md` |
//! | encryption and compression | `encryption.md` |
//! | production | `going-live.md`, `operating.md`, `troubleshooting.md` |
//! | finding, cancelling and retrying jobs | `managing-jobs.md`, `pausing-and-cancelling.md`, `finished-jobs.md` |
//! | the dashboard and the command | `dashboard.md`, `the-command.md` |
//! | other languages | `http-api.md`, `other-languages.md` |
//! | an outbox, or changing the backend | `moving-jobs.md` |
//! | the message log | `log.md` |
//! | your own backend | `writing-a-driver.md` |

#![cfg_attr(docsrs, feature(doc_cfg))]

mod drivers;
pub mod middleware;
pub mod prelude;

#[doc(inline)]
pub use goqueue_core::{
    BoxError, Config, Dead, DeadLetter, DeadLetterMode, DeadLetters, EnqueueHook, Enqueued,
    Envelope, Error, Handler, HasOutput, Job, JobContext, JobError, JobErrorKind, JobId,
    JobMetrics, JobOptions, JobOutcome, JobRef, JobResult, JobStatus, OutputHandler, OutputOf,
    Priority, Queue, QueueName, Report, Result, RetryPolicy, Schedule, StopReason, Worker,
    WorkerBuilder, WorkerHandle, WorkerStats, async_trait, config, context, dead_letter, driver,
    error, job, queue, registry, retry, schedule, shutdown_signal, state, telemetry, worker,
};
/// Makes a type a job:
///
/// ```
/// #[derive(serde::Serialize, serde::Deserialize, goqueue::Job)]
/// #[job(name = "video.render", queue = "videos", unique_by = "self.id", register = false)]
/// struct Render { id: u64 }
/// ```
///
pub use goqueue_macros::Job;

pub use goqueue_core::backlog;
#[cfg(feature = "job-logs")]
pub use goqueue_core::finished::JobLogs;
pub use goqueue_core::history;
pub use goqueue_core::mover::{self, Mover};
#[doc(inline)]
pub use goqueue_core::select;
pub use goqueue_core::transaction;
#[doc(inline)]
pub use goqueue_core::{
    Batch, BatchId, BatchState, BatchStatus, StepBuilder, Workflow, batch, step, wait, workflow,
};
#[doc(inline)]
pub use goqueue_core::{BulkHandler, Jobs, bulk, limit};
pub use goqueue_core::{Erased, finished};
#[doc(inline)]
pub use goqueue_core::{codec, key_usage};

/// The message log: publish and subscribe with partitions and consumer groups. Needs the Cargo
/// feature `log`.
///
#[cfg(feature = "log")]
#[doc(inline)]
pub use goqueue_log as log;

/// The in-process driver. Needs the Cargo feature `memory`, which is on by default.
///
#[cfg(feature = "memory")]
#[doc(inline)]
pub use goqueue_memory as memory;
/// Tests of your jobs. Needs the Cargo feature `memory`, which is on by default.
///
#[cfg(feature = "memory")]
#[doc(inline)]
pub use goqueue_memory::testing;

/// The dashboard. Needs the Cargo feature `web`.
///
#[cfg(feature = "web")]
#[doc(inline)]
pub use goqueue_web as web;

/// The HTTP API, handlers in other languages, and probes. Needs the Cargo feature `serve`.
///
#[cfg(feature = "serve")]
#[doc(inline)]
pub use goqueue_serve as serve;

/// The MySQL and MariaDB driver. Needs the Cargo feature `mysql`.
///
#[cfg(feature = "mysql")]
#[doc(inline)]
pub use goqueue_mysql as mysql;
/// The PostgreSQL driver. Needs the Cargo feature `postgres`.
///
#[cfg(feature = "postgres")]
#[doc(inline)]
pub use goqueue_postgres as postgres;
/// The Redis driver. Needs the Cargo feature `redis`.
///
#[cfg(feature = "redis")]
#[doc(inline)]
pub use goqueue_redis as redis;
/// The SQLite driver. Needs the Cargo feature `sqlite`.
///
#[cfg(feature = "sqlite")]
#[doc(inline)]
pub use goqueue_sqlite as sqlite;
/// The Amazon SQS driver. Needs the Cargo feature `sqs`.
///
#[cfg(feature = "sqs")]
#[doc(inline)]
pub use goqueue_sqs as sqs;

/// Used by the code of the derive macro, and by the command. Not part of the public API.
#[doc(hidden)]
pub mod __private {
    pub use goqueue_core::job::{JoinedName, key_of_payload, key_of_tuple, key_of_type};
    pub use goqueue_core::registry::{self, Registration};
    pub use goqueue_core::system::init;
    pub use inventory;
    pub use serde::{Serialize, de::DeserializeOwned};
}
