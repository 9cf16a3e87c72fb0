//! Validates messages, and publishes them in calls that fit the backend's limits.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use tokio::time::timeout;
use tracing::Instrument;

use super::{
    handle::Inner,
    message::{Metadata, NewMessage, Outgoing, Published},
    names::TopicName,
    observe::{EventKind, StoreKind},
    store::PublishRequest,
};
use crate::telemetry::{span, target};
use goqueue_core::error::{Error, Result};

/// Adds metadata to messages, such as the context of a trace. See
/// [`Log::with_hook`](crate::Log::with_hook).
pub trait PublishHook: fmt::Debug + Send + Sync + 'static {
    /// Called in the publisher's task for each message, before the message is validated.
    fn before(&self, topic: &TopicName, metadata: &mut Metadata);
}

/// Appends messages to topics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Publisher(pub(super) Arc<Inner>);

impl Publisher {
    /// Publishes messages in order and returns one result per message. See
    /// [`publish_after`](Publisher::publish_after) for details.
    ///
    /// # Errors
    /// As for `publish_after`.
    pub async fn publish(
        &self,
        topic: impl AsRef<str>,
        messages: impl IntoIterator<Item = NewMessage>,
    ) -> Result<Vec<Published>> {
        self.publish_after(topic, messages, Duration::ZERO).await
    }

    /// Publishes messages that become visible after `delay`, by the backend's clock. Later messages
    /// of the same partitions do not wait for them.
    ///
    /// Messages that fit into one backend call are stored atomically; more are split into several
    /// calls, in order. After an error, the calls before the failed one may have stored their
    /// messages. Publishing the same messages again is safe and reports the duplicates.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::MessageTooLarge`] before anything is stored;
    /// [`Error::Timeout`] after `enqueue_timeout`; otherwise the backend's error.
    pub async fn publish_after(
        &self,
        topic: impl AsRef<str>,
        messages: impl IntoIterator<Item = NewMessage>,
        delay: Duration,
    ) -> Result<Vec<Published>> {
        let request = self.prepare(topic, messages, delay)?;

        let span = tracing::info_span!(
            target: target::PUBLISHER,
            span::PUBLISH,
            messaging.system = self.0.driver(),
            messaging.destination.name = %request.topic,
            messaging.batch.message_count = request.messages.len(),
        );
        self.send(request).instrument(span).await
    }

    /// Validates messages and builds a request without sending it, for backends that publish in the
    /// caller's own transaction.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::MessageTooLarge`] name the first invalid message.
    pub fn prepare(
        &self,
        topic: impl AsRef<str>,
        messages: impl IntoIterator<Item = NewMessage>,
        delay: Duration,
    ) -> Result<PublishRequest> {
        self.0.check_encryption()?;
        let topic = TopicName::new(topic)?;
        let limit = self.0.backend.inner.capabilities().max_payload;

        let check = |mut message: NewMessage| {
            for hook in &self.0.hooks {
                hook.before(&topic, &mut message.metadata);
            }

            let message = message.check()?;
            let size = message.size();
            if size > limit {
                return Err(Error::MessageTooLarge {
                    id: message.id.as_str().into(),
                    driver: self.0.driver(),
                    size,
                    limit,
                });
            }
            Ok(message)
        };

        let messages = messages.into_iter().map(check).collect::<Result<_>>()?;
        Ok(PublishRequest {
            topic,
            messages,
            delay,
        })
    }

    async fn send(&self, request: PublishRequest) -> Result<Vec<Published>> {
        let capabilities = self.0.backend.inner.capabilities();
        let PublishRequest {
            topic,
            messages,
            delay,
        } = request;

        let mut published = Vec::with_capacity(messages.len());
        for messages in batches(messages, capabilities.max_messages, capabilities.max_bytes) {
            let request = PublishRequest {
                topic: topic.clone(),
                messages,
                delay,
            };
            let answers = self.send_batch(&request).await?;
            self.tell(&request, &answers);
            published.extend(answers);
        }

        Ok(published)
    }

    async fn send_batch(&self, request: &PublishRequest) -> Result<Vec<Published>> {
        let after = self.0.config.enqueue_timeout;
        let backend = &self.0.backend;
        let call = backend.inner.transactions().publish(request);
        let call = backend.timed(StoreKind::Transactions, "publish", call);

        timeout(after, call).await.unwrap_or_else(|_| {
            Err(Error::Timeout {
                driver: self.0.driver(),
                operation: "publish",
                after,
            })
        })
    }

    fn tell(&self, request: &PublishRequest, answers: &[Published]) {
        let backend = &self.0.backend;
        if backend.observers.is_empty() {
            return;
        }

        let mut counts = BTreeMap::<_, [u64; 2]>::new();
        for (message, answer) in request.messages.iter().zip(answers) {
            let count = counts.entry(&message.partition).or_default();
            count[usize::from(answer.is_duplicate())] += 1;
        }

        for (partition, [stored, duplicate]) in counts {
            let tell = |kind, count| {
                backend.happened(&request.topic, None, partition, kind, count);
            };
            tell(EventKind::Published, stored);
            tell(EventKind::Duplicate, duplicate);
        }
    }
}

/// Splits messages into calls, in order. A message larger than the limit of a call is sent alone.
fn batches(messages: Vec<Outgoing>, most: usize, bytes: usize) -> Vec<Vec<Outgoing>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut size = 0;

    for message in messages {
        let more = message.size();
        if !batch.is_empty() && (batch.len() >= most || size + more > bytes) {
            batches.push(std::mem::take(&mut batch));
            size = 0;
        }
        size += more;
        batch.push(message);
    }

    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_has_no_more_messages_and_bytes_than_it_may() {
        let message = |size: usize| {
            NewMessage::new("1", vec![0; size - 2], "p")
                .check()
                .unwrap()
        };
        let sizes = [10, 10, 10, 25, 5, 100, 1];
        let messages = sizes.map(|size| message(size + 2)).to_vec();
        let messages: Vec<_> = messages.into_iter().collect();

        let split: Vec<Vec<_>> = batches(messages, 3, 50)
            .iter()
            .map(|batch| batch.iter().map(|m| m.size() - 2).collect())
            .collect();
        assert_eq!(split, [vec![10, 10, 10], vec![25, 5], vec![100], vec![1]]);
        assert!(batches(Vec::new(), 3, 50).is_empty());
    }
}
