//! The core of goqueue: everything except the drivers.
//!
//! Applications use the facade crate `goqueue`; this crate is for authors of drivers and
//! middleware. The path of a job: [`Queue::enqueue`] encodes an [`Envelope`] and passes it to a
//! [`Driver`](driver::Driver). A [`Worker`] reserves and decodes it, and runs its [`Handler`]
//! inside the [`middleware`] stack. The result and the [`RetryPolicy`] determine a
//! [`Verdict`](driver::Verdict), which the driver stores.

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod codec;
pub mod config;
pub mod context;
pub mod dead_letter;
mod dispatch;
pub mod driver;
mod ending;
pub mod error;
mod features;
pub mod job;
pub mod middleware;
pub mod queue;
pub mod registry;
pub mod retry;
pub mod state;
mod store;
#[doc(hidden)]
pub mod system;
pub mod telemetry;
pub mod transaction;
mod wiring;
pub mod worker;

// The folders of the features are not part of their paths, inside this crate or outside.
pub use features::{
    admin::{backlog, key_usage, mover, select},
    batches::{batch, workflow},
    durable::{step, wait},
    flow::{bulk, limit},
    schedule,
    status::{finished, history},
};

use features::{
    admin::erase,
    durable::{attempts, journal, once},
    flow::{group_hold, group_rate, unique, window},
    status::{control, follow_up, outcome},
};

#[doc(hidden)]
pub use features::status::remote;

/// Needed to implement the traits of this crate with async methods.
pub use async_trait::async_trait;
pub use batch::{Batch, BatchId, BatchState, BatchStatus};
pub use bulk::{BulkHandler, Jobs};
pub use config::Config;
pub use context::JobContext;
pub use dead_letter::{Dead, DeadLetter, DeadLetterMode, DeadLetters};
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
