//! A delivered message, and the calls that settle it.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use super::{acker::GivenUp, buffer::Ready, shared::Shared};
use crate::telemetry::{span, target};
use crate::{
    config::{Checked, LONGEST},
    message::{Message, Metadata},
    observe::{EventKind, StoreKind},
    store::{OpenMessage, Settled, Settlement, Verdict},
};
use goqueue_core::{
    JobId,
    error::{Error, Result},
};

/// One delivery of a message. Settle it once, within the visibility timeout, of which at least two
/// thirds remain on delivery.
///
/// A delivery dropped without being settled is redelivered after its visibility timeout, and counts
/// as an attempt. [`Error::LeaseLost`] means that the message has been delivered again since, and
/// nothing was changed.
pub struct Delivery {
    shared: Arc<Shared>,
    message: Message,
    attempt: u32,
    open: OpenMessage,
    received_at: SystemTime,
    /// Identifies it in the buffer.
    number: u64,
}

impl Delivery {
    pub(super) fn new(shared: Arc<Shared>, ready: Ready, number: u64) -> Self {
        Self {
            shared,
            open: ready.open(),
            message: ready.delivered.message,
            attempt: ready.delivered.attempt,
            received_at: SystemTime::now(),
            number,
        }
    }

    /// Returns the message. Its id is the same in every delivery, also after it was a dead letter
    /// and has been requeued.
    #[must_use]
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// Returns how often the message has been delivered to this group, counted from 1. Postponed
    /// deliveries do not count, and neither does a fetch that never reached the program. A delivery
    /// that is lost in a crash counts, unless the program had only just received it beside others.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns whether the message becomes a dead letter if this delivery fails.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.attempt >= self.shared.checked.max_attempts
    }

    /// Returns when the message was delivered, by this program's clock.
    #[must_use]
    pub fn received_at(&self) -> SystemTime {
        self.received_at
    }

    /// Returns an id that is unique to this delivery.
    #[must_use]
    pub fn delivery_id(&self) -> String {
        let Checked { topic, group, .. } = &*self.shared.checked;
        let OpenMessage {
            partition,
            offset,
            receipt,
        } = &self.open;
        format!("{topic}/{partition}@{offset}:{group}:{:016x}", receipt.0)
    }

    /// Returns the message's metadata.
    #[must_use]
    pub fn metadata(&self) -> &Metadata {
        &self.message.metadata
    }

    /// Creates a span for processing this delivery, with its fields filled in.
    #[must_use]
    pub fn span(&self) -> tracing::Span {
        let Checked { topic, group, .. } = &*self.shared.checked;
        tracing::info_span!(
            target: target::SUBSCRIBER,
            span::PROCESS,
            messaging.system = self.shared.backend.inner.capabilities().driver,
            messaging.destination.name = %topic,
            messaging.destination.partition.id = %self.open.partition,
            messaging.consumer.group.name = %group,
            messaging.message.id = %self.message.id,
            messaging.operation.name = "process",
            offset = self.message.offset,
            attempt = self.attempt,
        )
    }

    /// Acks the message for this group. Returns once that is stored.
    ///
    /// # Errors
    /// [`Error::LeaseLost`] if the message has been delivered again since; [`Error::Batch`] with
    /// the backend's error if the ack could not be stored, in which case the message will be
    /// redelivered.
    pub async fn ack(self) -> Result<()> {
        self.settle(Verdict::Ack, EventKind::Acked, None).await
    }

    /// Reports that the delivery failed. The message is redelivered after `delay`, or as the retry
    /// schedule says if that is zero; later messages of its partition do not wait for it, unless
    /// the batch size is 1. After the last attempt the message is rejected as by
    /// [`reject`](Delivery::reject).
    ///
    /// # Errors
    /// As for [`ack`](Delivery::ack).
    pub async fn nack(self, delay: Duration) -> Result<()> {
        self.fail(delay, None).await
    }

    /// Reports that the delivery failed, with a reason that is stored in the dead letter.
    ///
    /// # Errors
    /// As for [`ack`](Delivery::ack).
    pub async fn nack_because(self, delay: Duration, error: impl fmt::Display) -> Result<()> {
        self.fail(delay, Some(error.to_string())).await
    }

    /// Redelivers the message after `delay`, without counting an attempt. Until then no other
    /// message of its partition is delivered. Deliveries that the program already has are not
    /// affected.
    ///
    /// # Errors
    /// As for [`ack`](Delivery::ack).
    pub async fn postpone(self, delay: Duration) -> Result<()> {
        self.give_back(Verdict::Postpone { delay }, EventKind::Postponed)
            .await
    }

    /// Makes the message visible at once, without counting an attempt.
    pub(crate) async fn release(self) -> Result<()> {
        self.give_back(Verdict::Release, EventKind::Released).await
    }

    async fn give_back(self, verdict: Verdict, kind: EventKind) -> Result<()> {
        // Pause the partition until the settlement is stored; the acker then resumes it. The
        // buffered messages are released first, so that all of them are visible by then.
        self.shared.buffer.lock().hold(&self.open.partition);
        self.settle(verdict, kind, None).await
    }

    /// Returns until when no other consumer receives the message, by this program's clock.
    pub(crate) fn good_until(&self) -> Instant {
        let good_until = self.shared.buffer.lock().good_until(self.number);
        good_until.unwrap_or_else(Instant::now)
    }

    /// Logs that an extension has failed and will be retried.
    pub(crate) fn warn_not_extended(&self, error: &Error) {
        self.shared.warn("extend a delivery", error);
    }

    /// Rejects the message without further attempts: it becomes a dead letter with the reason, or
    /// is dropped if dead letters are disabled.
    ///
    /// # Errors
    /// As for [`ack`](Delivery::ack).
    pub async fn reject(self, reason: impl fmt::Display) -> Result<()> {
        let reason = reason.to_string();
        let (verdict, kind, given_up) = self.shared.giving_up(&self.message, self.attempt, reason);
        self.settle(verdict, kind, given_up).await
    }

    /// Extends the visibility timeout to `by` from now. Does not count as an attempt.
    ///
    /// # Errors
    /// [`Error::LeaseLost`] if the message has been delivered again since; otherwise the backend's
    /// error.
    pub async fn extend(&self, by: Duration) -> Result<()> {
        let until = Instant::now() + by.min(LONGEST);
        let Shared {
            backend, checked, ..
        } = &*self.shared;

        let open = std::slice::from_ref(&self.open);
        let store = backend.inner.deliveries();
        let call = store.extend(&checked.topic, &checked.group, open, by);
        let answers = backend
            .timed(StoreKind::DeliveryState, "extend", call)
            .await?;

        match answers.first() {
            Some(Settled::Done) => {
                self.shared.buffer.lock().extend(self.number, until);
                Ok(())
            }
            _ => Err(Error::LeaseLost {
                message: self.place(),
            }),
        }
    }

    async fn fail(self, delay: Duration, error: Option<String>) -> Result<()> {
        if self.is_last_attempt() {
            let error = error.unwrap_or_else(|| format!("failed {} times", self.attempt));
            return self.reject(error).await;
        }

        let delay = match delay {
            Duration::ZERO => {
                let retry = self.shared.checked.config.retry;
                retry.delay_after(self.attempt, JobId::new()).min(LONGEST)
            }
            delay => delay,
        };

        self.settle(Verdict::Retry { delay, error }, EventKind::Nacked, None)
            .await
    }

    /// Queues the settlement at once; the returned future waits until it is stored.
    fn settle(
        self,
        verdict: Verdict,
        kind: EventKind,
        given_up: Option<Box<GivenUp>>,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        let good_until = self.shared.buffer.lock().settling(self.number);
        let good_until = good_until.unwrap_or_else(Instant::now);

        let settlement = Settlement {
            partition: self.open.partition.clone(),
            offset: self.open.offset,
            receipt: self.open.receipt,
            verdict,
        };
        self.shared
            .answers
            .settle(settlement, kind, given_up, self.number, good_until)
    }

    fn place(&self) -> String {
        let topic = &self.shared.checked.topic;
        let partition = &self.open.partition;
        format!("{topic}/{partition}@{}", self.open.offset)
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.shared.buffer.lock().dropped(self.number);
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("id", &self.delivery_id())
            .field("message", &self.message.id)
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}
