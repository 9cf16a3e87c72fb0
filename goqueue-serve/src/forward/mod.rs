//! Handlers in any language: a worker posts each job to an HTTP endpoint, and the reply is the result of the run.
//!
//! ```
//! # use goqueue_core::{Queue, Worker};
//! use goqueue_serve::{Endpoint, Forward};
//!
//! # fn example(queue: &Queue, key: &str) -> goqueue_core::Result<()> {
//! let ocr = Endpoint::new("http://127.0.0.1:9000/jobs").secret(key);
//! let worker = Worker::builder(queue).queue("ocr", 1).forward("ocr.*", ocr).build()?;
//! # Ok(()) }
//! ```
//!
//! | reply | result |
//! | --- | --- |
//! | 200, 204 | success, with the body as output |
//! | 202 | the job waits for a request to its callback: see [`Callbacks`] |
//! | 422 | a permanent error |
//! | 429 or 503 with `Retry-After` | a snooze |
//! | any other, or none | a failed attempt |

mod callback;
mod client;
mod config;
mod endpoint;
mod park;
mod reply;
mod request;
mod signature;
mod token;

use goqueue_core::{
    JobContext, JobResult, Result, WorkerBuilder, async_trait, registry::RawHandler,
};

use self::endpoint::{Invalid, Target};
pub use self::{callback::Callbacks, config::worker, endpoint::Endpoint};

/// Adds [`forward`](Forward::forward) to [`WorkerBuilder`].
pub trait Forward {
    /// Posts the jobs whose name matches `pattern` to an endpoint. The pattern is a whole name, or its start and `*`. A job
    /// type comes before all patterns, and a longer pattern before a shorter one.
    ///
    /// [`build`](WorkerBuilder::build) fails if the pattern or a setting of the endpoint is invalid.
    #[must_use = "call `build` to create the worker"]
    fn forward(self, pattern: impl Into<String>, endpoint: Endpoint) -> Self;
}

impl Forward for WorkerBuilder {
    fn forward(self, pattern: impl Into<String>, endpoint: Endpoint) -> Self {
        self.register_raw(pattern, Forwarder(endpoint.into_target()))
    }
}

struct Forwarder(Result<Target, Invalid>);

impl Forwarder {
    fn target(&self) -> Result<&Target> {
        self.0.as_ref().map_err(|invalid| invalid.clone().into())
    }
}

#[async_trait]
impl RawHandler for Forwarder {
    async fn handle(&self, cx: JobContext) -> JobResult {
        park::run(self.target()?, &cx).await
    }

    fn check(&self) -> Result<()> {
        self.target().map(drop)
    }
}
