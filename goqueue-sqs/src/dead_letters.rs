//! The messages of dead letters, and a dead-letter sink on SQS for workers on any driver.

use std::fmt;

use async_trait::async_trait;
use goqueue_core::{BoxError, Config, DeadLetter, DeadLetters, Envelope, Result};

use crate::{
    SqsDriver,
    attributes::{
        ATTEMPTS, Attribute, DIED_AT, GROUP, ID, Outgoing, QUEUE, REASON, dead_letter_message,
        number, text,
    },
    driver::Inner,
    error::Operation,
    keys,
    names::Kind,
    queues::SqsQueue,
};

const STORE: Operation = "store a dead letter";

/// A dead-letter sink on SQS, for workers on another driver.
///
/// Dead letters are stored in the queue `PREFIX` `QUEUE` `-dead`, next to those of the SQS driver
/// itself, and are managed through its [`Inspect`](goqueue_core::driver::Inspect): requeueing makes
/// them jobs of that SQS queue. On a FIFO queue, storing a dead letter twice within five minutes
/// keeps one; on a standard queue it keeps both.
///
/// ```no_run
/// # async fn example(queue: goqueue_core::Queue) -> goqueue_core::Result<()> {
/// use goqueue_core::{Config, Worker};
/// use goqueue_sqs::SqsDeadLetters;
///
/// let config = Config::default().with_driver("sqs://eu-west-1/shop-");
/// let worker = Worker::builder(&queue).dead_letters(SqsDeadLetters::connect(&config).await?);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct SqsDeadLetters(SqsDriver);

impl SqsDeadLetters {
    /// Connects as [`SqsDriver::connect`] does.
    ///
    /// # Errors
    /// As for [`SqsDriver::connect`].
    pub async fn connect(config: &Config) -> Result<Self> {
        Ok(Self(
            SqsDriver::connect(&config.without_other_backends()).await?,
        ))
    }

    pub(crate) fn on(driver: SqsDriver) -> Self {
        Self(driver)
    }
}

impl fmt::Debug for SqsDeadLetters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SqsDeadLetters").field(&self.0).finish()
    }
}

#[async_trait]
impl DeadLetters for SqsDeadLetters {
    async fn store(&self, dead: DeadLetter) -> Result<(), BoxError> {
        self.0.store_dead(&dead, &dead.died_at.to_string()).await
    }
}

impl SqsDriver {
    /// Stores a dead letter. A FIFO queue drops another one with the same id and `source`.
    pub(crate) async fn store_dead(&self, dead: &DeadLetter, source: &str) -> Result<(), BoxError> {
        let inner = &self.0;
        let _pass = inner.gate.enter()?;
        let queue = inner.queue(&dead.queue, Kind::DeadLetters, STORE).await?;

        // The ordering key is needed when the dead letter is requeued on SQS.
        let envelope = Envelope::decode(&dead.body).ok();
        let group = envelope.and_then(|envelope| envelope.ordering_key);
        let group = group.map(|key| keys::fitted(&key));

        let message = inner.dead_letter(&queue, dead, &[], group.as_deref(), source)?;
        for result in inner.send(vec![(queue, message)], STORE).await {
            result.map_err(goqueue_core::Error::from)?;
        }
        Ok(())
    }
}

impl Inner {
    /// Builds the message of a dead letter. On a FIFO queue, each dead letter has its own message
    /// group. If it shared the group of its job, receiving it would hide the later dead letters of
    /// that group. `source` identifies the message or the death of the job, so that a repeated call
    /// does not store it twice.
    pub(crate) fn dead_letter(
        &self,
        queue: &SqsQueue,
        dead: &DeadLetter,
        foreign: &[Attribute],
        group: Option<&str>,
        source: &str,
    ) -> Result<Outgoing> {
        let is_fifo = self.settings.names.is_fifo;
        let id = dead.id.to_string();
        let group = group.filter(|group| is_fifo && **group != *id);

        // The most important attributes come first, since a foreign message may leave no room for
        // all.
        let own = [
            text(ID, &id),
            text(REASON, dead.reason.as_str()),
            number(ATTEMPTS, dead.attempts.into()),
            group.and_then(|group| text(GROUP, group)),
            text(QUEUE, dead.queue.as_str()),
            number(DIED_AT, dead.died_at),
        ];

        let limit = queue.max_message;
        let mut message =
            dead_letter_message(dead.id, &dead.body, foreign, own, &dead.error, limit)?;
        if is_fifo {
            message.message_group_id = Some(id);
            message.message_deduplication_id = Some(keys::copy_of(dead.id, source));
        }

        Ok(message)
    }
}
