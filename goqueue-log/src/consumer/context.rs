//! What a handler and its layers know about a message.

use std::sync::Arc;

use goqueue_core::error::BoxError;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use super::Consumer;
use crate::{Delivery, GroupName, Message, TopicName, config::Checked};

/// One attempt of a message: the second argument of a handler, and the request of a layer. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct MessageContext(Arc<Attempt>);

#[derive(Debug)]
struct Attempt {
    checked: Arc<Checked>,
    driver: &'static str,
    message: Message,
    number: u32,
    stop: CancellationToken,
}

impl MessageContext {
    pub(super) fn new(consumer: &Consumer, delivery: &Delivery) -> Self {
        Self(Arc::new(Attempt {
            checked: Arc::clone(&consumer.checked),
            driver: consumer.log.capabilities().driver,
            message: delivery.message().clone(),
            number: delivery.attempt(),
            stop: consumer.stop.clone(),
        }))
    }

    /// Returns the message, with its id, partition key, offset and metadata. The id is the same in
    /// every delivery, also after the message was a dead letter and has been requeued.
    #[must_use]
    pub fn message(&self) -> &Message {
        &self.0.message
    }

    /// Returns the topic of the message.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.0.checked.topic
    }

    /// Returns the consumer group.
    #[must_use]
    pub fn group(&self) -> &GroupName {
        &self.0.checked.group
    }

    /// Returns the name of the log's driver, such as `mysql`.
    #[must_use]
    pub fn driver(&self) -> &'static str {
        self.0.driver
    }

    /// Returns the number of this attempt, counted from 1. See [`Delivery::attempt`].
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.0.number
    }

    /// Returns whether the message becomes a dead letter if this attempt fails.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.0.number >= self.0.checked.max_attempts
    }

    /// Resolves when the consumer begins to shut down. To give the message back without spending an
    /// attempt, return `JobError::snooze(Duration::ZERO)`.
    pub async fn stopping(&self) {
        self.0.stop.cancelled().await;
    }
}

/// The first argument of a handler: any type that serde can read from the payload as JSON, or the
/// raw [`Message`]. Implement it for a payload in another format.
#[diagnostic::on_unimplemented(
    message = "the handler of a consumer cannot take `{Self}`",
    note = "derive `serde::Deserialize` for a payload in JSON, or take the raw `Message`"
)]
pub trait FromMessage: Sized {
    /// Reads the value from a message.
    ///
    /// # Errors
    /// After an error, the message waits for a consumer that can read it, as a job does.
    fn from_message(message: &Message) -> Result<Self, BoxError>;
}

impl<T: DeserializeOwned> FromMessage for T {
    fn from_message(message: &Message) -> Result<Self, BoxError> {
        Ok(serde_json::from_slice(&message.payload)?)
    }
}

impl FromMessage for Message {
    fn from_message(message: &Message) -> Result<Self, BoxError> {
        Ok(message.clone())
    }
}
