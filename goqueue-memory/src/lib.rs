//! The in-memory driver of goqueue.
//!
//! [`MemoryDriver`] implements the whole contract in the memory of one process. Use it in tests,
//! and in applications that need no server. Its jobs are lost when the process ends:
//! [`Capabilities::durable`](goqueue_core::driver::Capabilities::durable) is false.
//!
//! The URL `memory://` creates a new store, which is dropped with its last handle. `memory://NAME`
//! is one store for everything in the process that connects to that name. Other processes cannot
//! see either, so use `Queue::inspect` instead of the command.
//!
//! ```
//! # use goqueue_core::{Config, Queue};
//! # use goqueue_memory::MemoryDriver;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> goqueue_core::Result<()> {
//! let queue = Queue::new(MemoryDriver::new());
//! queue.enqueue_raw("mail.welcome", r#"{ "user_id": 1 }"#).await?;
//!
//! // With a configuration: both connect to the store `app`.
//! let config = Config::from_toml(r#"
//!     driver = "memory://app"
//!     [memory]
//!     capacity = 50_000
//! "#)?;
//! let (web, worker) = (MemoryDriver::connect(&config)?, MemoryDriver::connect(&config)?);
//! # let (web, worker) = (Queue::new(web), Queue::new(worker));
//! # web.enqueue_raw("ping", "{}").await?;
//! # assert_eq!(worker.inspect()?.queues().await?.len(), 1);
//! # Ok(()) }
//! ```
//!
//! Guides: `docs/src/backends.md` and `docs/src/testing-your-jobs.md`.
//!
//! # Order
//!
//! Jobs run in the order in which they became due. A released job returns to its previous position,
//! and so does a job that was blocked by its ordering key. A retried job and a job whose lease
//! expired go to the end of the queue.
//!
//! # Time
//!
//! The driver uses tokio's clock (`tokio::time::Instant`), so tests can control it with
//! `tokio::time::pause` and `advance`. [`MemoryDriver::advance`] moves the clock of one store
//! without them. An expired lease stays valid until its job is claimed again.
//!
//! An idle driver does nothing: it does not poll, and a waiting `reserve` sleeps until a job
//! arrives or becomes due. Waiting needs a tokio runtime with its timer enabled.
//!
//! # Memory
//!
//! A job takes its encoded bytes, which are not copied, plus the following, measured with a
//! counting allocator over 2^20 jobs with keys of ten bytes:
//!
//! | job | bytes |
//! | --- | ---: |
//! | ready | 108 |
//! | scheduled or running | 150 |
//! | waiting for a retry | 215 plus its last error |
//! | with an ordering or a unique key | 200 to 310 |
//! | dead letter | 305 plus its last error |
//!
//! Right after a container has grown, it is up to twice as much. `[memory] capacity` limits the
//! number of live jobs and dead letters, of up to 64 MiB each; further jobs are refused with
//! [`Error::QueueFull`](goqueue_core::Error::QueueFull). Maintenance frees unused memory after a
//! burst.

mod announcements;
mod blocking;
mod config;
mod dead_letters;
mod driver;
mod finished;
mod groups;
mod inspect;
mod jobs;
mod moving;
mod queue;
mod routing;
mod state;
mod store;
pub mod testing;
#[cfg(test)]
mod tests;
mod transfer;

pub use config::{DEFAULT_CAPACITY, MAX_CAPACITY, MemoryConfig, check, connect};
pub use dead_letters::MemoryDeadLetters;
pub use driver::{MemoryDriver, MemoryDriverBuilder};
#[doc(hidden)]
pub use {queue::Queue, store::Store};
