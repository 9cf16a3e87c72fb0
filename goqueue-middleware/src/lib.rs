//! Middleware for goqueue: layers around every job of a worker, and hooks for enqueued jobs.
//!
//! Each has a module and a Cargo feature. All features but `metrics` and `opentelemetry` are on by
//! default. Layers wrap every job of a worker in the order of the calls of `WorkerBuilder::layer`:
//! the first one is the outermost. They are tower layers over
//! `Service<JobRequest, Response = (), Error: Into<JobError>>`, preserve the result of the handler,
//! and compose with those of the `tower` crate. The table lists them in the recommended order,
//! outermost first:
//!
//! | layer | feature | what it does |
//! | --- | --- | --- |
//! | `TraceLayer` | `trace` | opens a tracing span per run, linked to its enqueuer with `opentelemetry` |
//! | `LogLayer` | `logging` | logs every run |
//! | `MetricsLayer` | `metrics` | records counters, gauges and histograms |
//! | `DeadlineLayer` | `deadline` | keeps expired jobs as dead letters |
//! | `SkipLayer` | `skip` | skips jobs that match a condition |
//! | `CircuitBreakerLayer` | `circuit-breaker` | pauses jobs after consecutive failures |
//! | `ConcurrencyLimitLayer` | `concurrency-limit` | limits how many jobs of a key run at once |
//! | `RateLimitLayer` | `rate-limit` | limits how many jobs of a key start per period |
//! | `TimeoutLayer` | `timeout` | limits how long the inner layers and the handler may take |
//! | `CatchPanicLayer` | `catch-panic` | turns panics into failures with location and backtrace |
//!
//! In this order, the layers that observe see every final result, a rejected job uses up no limit,
//! and waiting for a limit does not count towards the timeout.
//!
//! Limits apply per worker: three workers together run three times as many jobs.
//!
//! Hooks, for `Queue::with_hook`: `TraceHook` (`trace`), `MetricsHook` (`metrics`) and `ExpiryHook`
//! (`deadline`).
//!
//! [`default_stack`] adds the layers that need no settings.
//!
//! ```
//! # fn example(queue: &goqueue_core::Queue) -> goqueue_core::Result<()> {
//! # use {goqueue_core::Worker, goqueue_middleware::default_stack};
//! let worker = default_stack(Worker::builder(queue)).build()?;
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/middleware.md`.

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(any(feature = "concurrency-limit", feature = "rate-limit"))]
mod backlog;
#[cfg(any(feature = "circuit-breaker", feature = "rate-limit"))]
mod clock;
#[cfg(any(
    feature = "circuit-breaker",
    feature = "concurrency-limit",
    feature = "rate-limit"
))]
mod key;
#[cfg(any(feature = "logging", feature = "trace"))]
mod outcome;
#[allow(
    dead_code,
    unused_imports,
    unused_macros,
    reason = "each of the layers that use it is a feature"
)]
mod service;
mod stack;

#[cfg(feature = "catch-panic")]
pub mod catch_panic;
#[cfg(feature = "circuit-breaker")]
pub mod circuit_breaker;
#[cfg(feature = "concurrency-limit")]
pub mod concurrency_limit;
#[cfg(feature = "deadline")]
pub mod deadline;
#[cfg(feature = "logging")]
pub mod logging;
#[cfg(feature = "metrics")]
pub mod metrics;
#[cfg(feature = "rate-limit")]
pub mod rate_limit;
#[cfg(feature = "skip")]
pub mod skip;
#[cfg(feature = "timeout")]
pub mod timeout;
#[cfg(feature = "trace")]
pub mod trace;

#[cfg(feature = "catch-panic")]
#[doc(inline)]
pub use catch_panic::CatchPanicLayer;
#[cfg(feature = "circuit-breaker")]
#[doc(inline)]
pub use circuit_breaker::CircuitBreakerLayer;
#[cfg(feature = "concurrency-limit")]
#[doc(inline)]
pub use concurrency_limit::ConcurrencyLimitLayer;
#[cfg(feature = "deadline")]
#[doc(inline)]
pub use deadline::{DeadlineLayer, ExpireExt, ExpiryHook};
#[cfg(feature = "logging")]
#[doc(inline)]
pub use logging::LogLayer;
#[cfg(feature = "metrics")]
#[doc(inline)]
pub use metrics::{MetricsHook, MetricsLayer, Sampler, with_metrics};
#[cfg(feature = "rate-limit")]
#[doc(inline)]
pub use rate_limit::RateLimitLayer;
#[cfg(feature = "skip")]
#[doc(inline)]
pub use skip::SkipLayer;
pub use stack::default_stack;
#[cfg(feature = "timeout")]
#[doc(inline)]
pub use timeout::TimeoutLayer;
#[cfg(feature = "trace")]
#[doc(inline)]
pub use trace::{TraceHook, TraceLayer};
