//! The settings of a consumer.

use std::{fmt, sync::Arc, time::Duration};

use goqueue_core::{
    JobError, RetryPolicy,
    config::DEFAULT_MAX_LOST_WORKERS,
    error::{Error, Result},
    middleware::Layered,
    registry::HandlerResult,
    retry::DEFAULT_MAX_ATTEMPTS,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tower::{Layer, Service};

use super::{Consumer, FromMessage, MessageContext, MessageService};
use crate::{
    Log, SubscriptionConfig,
    config::{Checked, LONGEST, Order, require},
};

/// The most bytes of the host's name in the default name of a subscriber.
const HOST_BYTES: usize = 48;

type Wrap = Box<dyn FnOnce(MessageService) -> MessageService + Send>;

/// Builds a [`Consumer`]. Created with [`Consumer::builder`].
#[must_use = "the consumer only runs after `build` and `run_until`"]
pub struct ConsumerBuilder {
    log: Log,
    topic: String,
    config: SubscriptionConfig,
    order: Order,
    handlers: Vec<MessageService>,
    layers: Vec<Wrap>,
    concurrency: usize,
    max_lost_consumers: u32,
    timeout: Option<Duration>,
    shutdown_grace: Duration,
}

impl ConsumerBuilder {
    pub(super) fn new(log: Log, topic: String, group: String) -> Self {
        let mut config = SubscriptionConfig::new(process_name(), group);
        config.retry = log.config().retry;
        config.default_attempts = config.retry.attempts().unwrap_or(DEFAULT_MAX_ATTEMPTS);

        Self {
            log,
            topic,
            config,
            order: Order::AfterEnding,
            handlers: Vec::new(),
            layers: Vec::new(),
            concurrency: 32,
            max_lost_consumers: DEFAULT_MAX_LOST_WORKERS,
            timeout: None,
            shutdown_grace: goqueue_core::config::DEFAULT_SHUTDOWN_GRACE,
        }
    }

    /// Sets the handler. Its first argument is the payload as a type that serde reads from JSON, or
    /// the raw [`Message`](crate::Message). For a topic with several kinds of messages, use an
    /// enum.
    ///
    /// The function is cloned for each message, so it can move a pool or a client into its future.
    /// End the future with `JobResult::Ok(())` or `anyhow::Ok(())`.
    pub fn handle<T: FromMessage, F>(
        mut self,
        handler: impl FnOnce(T, MessageContext) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: HandlerResult> + Send,
    {
        self.handlers.push(MessageService::handler(handler));
        self
    }

    /// Sets how many handlers run at once, each for another partition key. Default: 32.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.concurrency = handlers;
        self
    }

    /// Adds a tower layer, whose request is a [`MessageContext`]. The first one added is the
    /// outermost. All messages share one service, so a rate limit applies to the whole consumer.
    pub fn layer<L>(mut self, layer: L) -> Self
    where
        L: Layer<MessageService> + Send + 'static,
        L::Service: Service<MessageContext, Response = ()> + Send + 'static,
        <L::Service as Service<MessageContext>>::Error: Into<JobError>,
        <L::Service as Service<MessageContext>>::Future: Send + 'static,
    {
        let wrap = move |inner| MessageService::layered(Layered::new(layer.layer(inner)));
        self.layers.push(Box::new(wrap));
        self
    }

    /// Sets how long the layers and the handler may take for a message. Then they are dropped, and
    /// the attempt has failed. At most 365 days. By default the first attempt has 30 minutes, and each
    /// further one twice as long, up to a day.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the retry policy, instead of the table `[retry]` in the configuration of the log. If
    /// the policy sets no number of attempts, `retry.max_attempts` still applies.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.config.retry = policy;
        self
    }

    /// Sets how often a consumer may crash while it handles a message, before that message becomes
    /// a dead letter. Default: 3.
    ///
    /// A crash also spends an attempt. But with only the attempts of a job as its limit, a message
    /// that crashes its process would do so 25 times. The limit does not apply with
    /// [`for_dead_letters`](Self::for_dead_letters).
    pub fn max_lost_consumers(mut self, consumers: u32) -> Self {
        self.max_lost_consumers = consumers;
        self
    }

    /// Sets how long running handlers may continue after the signal to stop. Default: 20 s.
    pub fn shutdown_grace(mut self, grace: Duration) -> Self {
        self.shutdown_grace = grace;
        self
    }

    /// Sets whether the later messages of a key wait while a failed message waits for its retry.
    /// Default: true. With false they overtake it, but still run one at a time.
    pub fn hold_key_on_failure(mut self, holds: bool) -> Self {
        self.order = if holds {
            Order::AfterEnding
        } else {
            Order::AfterSettling
        };
        self
    }

    /// Prepares the consumer for a dead-letter topic: a message stays until its handler succeeds or
    /// discards it. That includes a message that cannot be deserialized, or that fails with a
    /// permanent error.
    ///
    /// A letter that every group has acked can still be requeued for as long as its topic
    /// [keeps acked messages](crate::LogAdmin::set_keep_acked), by default for 14 days.
    pub fn for_dead_letters(mut self) -> Self {
        self.config = self.config.for_dead_letters();
        self
    }

    /// Changes the settings of the subscription. The name of the subscriber is that of the host and
    /// the id of the process by default.
    ///
    /// `retry` begins as the table `[retry]` in the configuration of the log, so this changes the
    /// number of attempts and keeps the delays:
    ///
    /// ```
    /// # fn example(builder: goqueue_log::ConsumerBuilder) {
    /// let builder = builder.configure(|config| config.retry = config.retry.max_attempts(10));
    /// # }
    /// ```
    pub fn configure(mut self, change: impl FnOnce(&mut SubscriptionConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Validates the settings and creates the consumer. It subscribes when it runs.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::InvalidSetting`] name an invalid name or setting, also a
    /// missing handler.
    pub fn build(mut self) -> Result<Consumer> {
        let mut checked = Checked::new(&self.topic, self.config)?;
        // Each running handler keeps its partition, so with fewer partitions slots would stay
        // empty.
        checked.config.max_partitions = checked.config.max_partitions.max(self.concurrency);
        checked.order = self.order;
        if !checked.never_gives_up() {
            checked.max_losses = self.max_lost_consumers;
        }

        require(
            self.max_lost_consumers > 0,
            "max_lost_consumers",
            self.max_lost_consumers,
            "at least 1",
        )?;
        require(
            self.concurrency > 0,
            "concurrency",
            self.concurrency,
            "at least 1",
        )?;
        if let Some(timeout) = self.timeout {
            let is_allowed = !timeout.is_zero() && timeout <= LONGEST;
            require(
                is_allowed,
                "timeout",
                timeout,
                "more than zero, and at most 365 days",
            )?;
        }

        let handlers = self.handlers.len();
        let Some(handler) = self.handlers.pop().filter(|_| handlers == 1) else {
            return Err(Error::InvalidSetting {
                setting: "handle",
                given: format!("{handlers} handlers"),
                allowed: "one handler, which takes an enum if the topic has several kinds of messages",
            });
        };

        let layers = self.layers.into_iter();
        Ok(Consumer {
            patience: self.log.config().worker.unknown_job_timeout,
            unreadable: Mutex::default(),
            log: self.log,
            checked: Arc::new(checked),
            service: layers.rfold(handler, |inner, wrap| wrap(inner)),
            concurrency: self.concurrency,
            timeout: self.timeout,
            shutdown_grace: self.shutdown_grace,
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
        })
    }
}

impl fmt::Debug for ConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerBuilder")
            .field("topic", &self.topic)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

/// Returns a valid name of a subscriber that tells operators where it runs.
fn process_name() -> String {
    let host = gethostname::gethostname();
    let host = host.to_string_lossy();
    let valid = host
        .chars()
        .filter(|c| c.is_ascii_alphanumeric() || "_-.".contains(*c));

    format!(
        "{}-{}",
        String::from_iter(valid.take(HOST_BYTES)),
        std::process::id()
    )
}
