//! The core of goqueue: everything except the drivers.
//!
//! Applications use the facade crate `goqueue`; this crate is for authors of drivers and
//! middleware. The path of a job: [`Queue::enqueue`] encodes an [`Envelope`] and passes it to a
//! [`Driver`](driver::Driver). A [`Worker`] reserves and decodes it, and runs its [`Handler`]
//! inside the [`middleware`] stack. The result and the [`RetryPolicy`] determine a
//! [`Verdict`](driver::Verdict), which the driver stores.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod attempts;
pub mod backlog;
pub mod batch;
pub mod bulk;
pub mod codec;
mod concurrent;
pub mod config;
pub mod context;
mod control;
pub mod dead_letter;
mod dispatch;
pub mod driver;
mod ending;
mod erase;
pub mod error;
pub mod finished;
mod group_hold;
mod group_rate;
pub mod history;
mod inspect;
pub mod job;
mod journal;
pub mod key_usage;
pub mod limit;
pub mod middleware;
pub mod mover;
mod once;
mod outcome;
pub mod queue;
pub mod registry;
#[doc(hidden)]
pub mod remote;
pub mod retry;
pub mod schedule;
pub mod select;
mod sorted;
pub mod state;
pub mod step;
mod store;
#[doc(hidden)]
pub mod system;
pub mod telemetry;
pub mod transaction;
mod unique;
pub mod wait;
mod wiring;
pub mod worker;
pub mod workflow;

pub use async_trait::async_trait;
pub use batch::{Batch, BatchId, BatchState, BatchStatus};
pub use bulk::{BulkHandler, Jobs};
pub use config::Config;
pub use context::JobContext;
pub use dead_letter::{DeadLetter, DeadLetterMode, DeadLetters};
/// Needed to implement the traits of this crate with async methods.
#[doc(hidden)]
pub use ending::Cause as EndCause;
pub use erase::Erased;
pub use error::{BoxError, Error, Result};
pub use job::{
    Envelope, Handler, HasOutput, Job, JobError, JobErrorKind, JobId, JobOptions, JobResult,
    OutputHandler, OutputOf, Priority, QueueName,
};
pub use journal::StepBuilder;
pub use queue::{EnqueueHook, Enqueued, Queue};
pub use retry::RetryPolicy;
pub use schedule::Schedule;
pub use state::{JobRef, JobStatus};
pub use telemetry::{JobMetrics, JobOutcome};
pub use worker::{
    Report, StopReason, Worker, WorkerBuilder, WorkerHandle, WorkerStats, shutdown_signal,
};
pub use workflow::Workflow;
