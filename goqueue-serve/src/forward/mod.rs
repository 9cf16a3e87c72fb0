//! Handlers in any language: a worker posts each job to an HTTP endpoint, and the reply is the
//! result of the run.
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
//! | 202 | the job waits for a request to its callback: see [`Callbacks`] |
//! | any other 2xx | success, with the body as output |
//! | 422 | a permanent error |
//! | 429 with `Retry-After` | a snooze |
//! | 503 with `Retry-After` | a snooze, and a rest for the endpoint |
//! | any other, or none | a failed attempt, unless the endpoint is down |
//!
//! The jobs of an endpoint that is down or rests stay in their queue, and keep their attempts.
//!
//! HTTPS uses the rustls provider that the program has installed, or else that of the drivers. For
//! another transport, use `WorkerBuilder::register_raw`.
//!
//! Guide: `docs/src/other-languages.md`.

mod callback;
mod client;
mod config;
mod endpoint;
mod gate;
mod outcome;
mod park;
mod reply;
mod request;
mod signature;
mod token;

use std::time::Duration;

use goqueue_core::{
    JobContext, JobResult, Queue, QueueName, Result, WorkerBuilder, async_trait,
    registry::RawHandler, remote::Remote, state::EndpointState,
};
use tokio::time::{Instant, sleep, sleep_until};

pub use self::{callback::Callbacks, config::worker, endpoint::Endpoint};
pub(crate) use self::{callback::PATH as CALLBACK_PATH, outcome::Report, request::Forwarded};
use self::{
    endpoint::{Invalid, Target},
    gate::Away,
};

/// The time between two connections to an endpoint that refuses them.
const PROBE: Duration = Duration::from_millis(500);

/// Adds [`forward`](Forward::forward) to [`WorkerBuilder`].
pub trait Forward {
    /// Posts the jobs whose name matches `pattern` to an endpoint. The pattern is a whole name, or
    /// its start and `*`. A job type comes before all patterns, and a longer pattern before a
    /// shorter one. It is also the name of the endpoint in logs and metrics.
    ///
    /// [`build`](WorkerBuilder::build) fails if the pattern or a setting of the endpoint is
    /// invalid.
    #[must_use = "call `build` to create the worker"]
    fn forward(self, pattern: impl Into<String>, endpoint: Endpoint) -> Self;
}

impl Forward for WorkerBuilder {
    fn forward(self, pattern: impl Into<String>, endpoint: Endpoint) -> Self {
        let pattern = pattern.into();
        let target = endpoint.into_target(&pattern, Vec::new());
        self.register_raw(pattern, Forwarder(target))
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
        let target = self.target()?;
        let result = park::run(target, &cx).await;

        // A full endpoint keeps jobs waiting on purpose.
        match result.is_err().then(|| target.gate.state()) {
            Some(EndpointState::Down { .. }) => cx.note_refusal("its endpoint is down"),
            Some(EndpointState::Resting { .. }) => {
                cx.note_refusal("its endpoint answers 503 Service Unavailable");
            }
            _ => {}
        }

        result
    }

    fn check(&self) -> Result<()> {
        self.target().map(drop)
    }

    fn remote(&self) -> Option<&dyn Remote> {
        Some(self.0.as_ref().ok()?)
    }
}

impl Target {
    /// Returns whether a connection to the endpoint is available, and keeps that connection for the
    /// next job.
    async fn probe(&self) -> bool {
        let connection = self.client.connection().await;
        let put = connection.map(|connection| self.client.put(connection));
        let down = |error| self.gate.leave(Away::Unreachable(error), None);
        put.map_err(down).is_ok()
    }

    /// Waits until the state may have changed without a job.
    async fn recover(&self, queue: &Queue, review_at: Option<Instant>) {
        match (self.gate.away(), &self.places, review_at) {
            (Some(away @ Away::Unreachable(_)), ..) => {
                sleep(PROBE).await;
                if self.probe().await {
                    self.gate.come_back(&away);
                }
            }
            (Some(Away::Full), Some(places), _) => tokio::select! {
                () = places.wait(queue) => self.gate.come_back(&Away::Full),
                () = self.gate.changed.notified() => {}
            },
            (.., Some(at)) => tokio::select! {
                () = sleep_until(at) => {}
                () = self.gate.changed.notified() => {}
            },
            _ => self.gate.changed.notified().await,
        }
    }
}

#[async_trait]
impl Remote for Target {
    fn name(&self) -> &str {
        &self.name
    }

    fn queues(&self) -> &[QueueName] {
        &self.queues
    }

    fn state(&self) -> EndpointState {
        self.gate.state()
    }

    fn takes_jobs(&self) -> bool {
        self.gate.takes_jobs()
    }

    async fn follow(&self, queue: &Queue, changed: &(dyn Fn() + Sync)) {
        let states = async {
            let mut known = (EndpointState::Up, true);
            loop {
                let review_at = self.gate.review();
                let now = (self.gate.state(), self.gate.takes_jobs());
                if std::mem::replace(&mut known, now) != known {
                    changed();
                }

                self.recover(queue, review_at).await;
            }
        };

        let connections = async {
            loop {
                sleep(client::IDLE).await;
                self.client.close_idle();
            }
        };

        tokio::join!(states, connections);
    }
}
