//! Settles deliveries in batches. While one call is in flight the next batch accumulates, so a
//! single settlement never waits for others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    buffer::{Buffer, Ready},
    counts::Counts,
};
use crate::telemetry::target::SUBSCRIBER;
use crate::{
    backend::Backend,
    config::Checked,
    names::PartitionKey,
    observe::{EventKind, StoreKind},
    store::{Settled, Settlement, Verdict},
};
use goqueue_core::{
    error::{Error, Result},
    retry::TransientBackoff,
};

/// The most settlements per call.
const MAX_GROUP: usize = 1_000;
/// How long a closing subscription retries when the backend does not respond.
const LAST_TRIES: Duration = Duration::from_secs(5);

/// A settlement queued for the backend.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) settlement: Settlement,
    pub(super) kind: EventKind,
    pub(super) given_up: Option<Box<GivenUp>>,
    /// The number of the delivery, if the program had the message.
    pub(super) number: Option<u64>,
    /// Until when no other consumer receives the message, by this program's clock.
    pub(super) good_until: Instant,
    pub(super) reply: Option<oneshot::Sender<Result<()>>>,
}

impl Answer {
    /// Creates the settlement of a message that the program has not received.
    pub(super) fn undelivered(
        ready: &Ready,
        verdict: Verdict,
        kind: EventKind,
        given_up: Option<Box<GivenUp>>,
    ) -> Self {
        Self {
            settlement: ready.settlement(verdict),
            kind,
            given_up,
            number: None,
            good_until: ready.good_until,
            reply: None,
        }
    }
}

/// What is logged about a message that failed for good, once its settlement is stored.
#[derive(Debug)]
pub(super) struct GivenUp {
    pub(super) id: String,
    pub(super) attempts: u32,
    pub(super) error: String,
    /// The span in which the program rejected it.
    pub(super) span: tracing::Span,
}

/// The queue of settlements.
#[derive(Clone, Debug)]
pub(super) struct Answers(mpsc::UnboundedSender<Answer>);

/// A weak sender to the queue of settlements, for the buffer. The acker owns the buffer, so a
/// strong sender there would keep the acker running.
#[derive(Debug)]
pub(super) struct WeakAnswers(mpsc::WeakUnboundedSender<Answer>);

impl WeakAnswers {
    pub(super) fn upgrade(&self) -> Option<Answers> {
        self.0.upgrade().map(Answers)
    }
}

impl Answers {
    pub(super) fn channel() -> (Self, mpsc::UnboundedReceiver<Answer>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), receiver)
    }

    pub(super) fn weak(&self) -> WeakAnswers {
        WeakAnswers(self.0.downgrade())
    }

    /// Queues the release of undelivered messages.
    pub(super) fn release(&self, undelivered: Vec<Ready>) {
        for ready in undelivered {
            let kind = EventKind::Released;
            self.leave(Answer::undelivered(&ready, Verdict::Release, kind, None));
        }
    }

    /// Queues a settlement at once, and waits for the backend's result.
    pub(super) fn settle(
        &self,
        settlement: Settlement,
        kind: EventKind,
        given_up: Option<Box<GivenUp>>,
        number: u64,
        good_until: Instant,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        let (reply, answered) = oneshot::channel();
        self.leave(Answer {
            settlement,
            kind,
            given_up,
            number: Some(number),
            good_until,
            reply: Some(reply),
        });

        async { answered.await.unwrap_or_else(|_| Err(gone())) }
    }

    /// Queues a settlement. If the acker is gone, so is the runtime.
    pub(super) fn leave(&self, answer: Answer) {
        let _ = self.0.send(answer);
    }
}

fn gone() -> Error {
    Error::Closed {
        driver: "subscription",
    }
}

/// Runs as long as deliveries may be settled, which is longer than the subscription.
#[derive(Debug)]
pub(super) struct Acker {
    pub(super) backend: Backend,
    pub(super) checked: Arc<Checked>,
    pub(super) counts: Arc<Counts>,
    pub(super) buffer: Arc<Mutex<Buffer>>,
    pub(super) stopping: CancellationToken,
}

impl Acker {
    pub(super) fn start(self, mut receiver: mpsc::UnboundedReceiver<Answer>) {
        tokio::spawn(async move {
            let mut group = Vec::new();
            while receiver.recv_many(&mut group, MAX_GROUP).await > 0 {
                self.settle(&mut group).await;
            }
        });
    }

    /// Settles one batch, retrying until the visibility timeout of its messages.
    async fn settle(&self, group: &mut Vec<Answer>) {
        let settlements: Vec<_> = group.iter().map(|a| a.settlement.clone()).collect();
        let mut backoff = TransientBackoff::new();
        let until = Instant::now() + self.checked.config.visibility_timeout;
        let mut is_repeated = false;

        loop {
            match self.call(&settlements).await {
                Ok(outcomes) => return self.confirm(group, &outcomes, is_repeated),
                Err(error) if error.is_transient() && self.may_repeat(until) => {
                    if !is_repeated {
                        self.log(&error, group.len(), "failed to settle deliveries; retrying");
                    }
                    is_repeated = true;
                    sleep(backoff.next_pause()).await;
                }
                Err(error) if group.len() > 1 && !error.is_transient() => {
                    // A settlement that the backend rejects must not fail the others.
                    for answer in std::mem::take(group) {
                        Box::pin(self.settle(&mut vec![answer])).await;
                    }
                    return;
                }
                Err(error) => return self.fail(group, error),
            }
        }
    }

    async fn call(&self, settlements: &[Settlement]) -> Result<Vec<Settled>> {
        let Checked { topic, group, .. } = &*self.checked;
        let call = self
            .backend
            .inner
            .transactions()
            .settle(topic, group, settlements);
        self.backend
            .timed(StoreKind::Transactions, "settle", call)
            .await
    }

    fn may_repeat(&self, until: Instant) -> bool {
        let visibility = self.checked.config.visibility_timeout;
        let left = until.saturating_duration_since(Instant::now());
        if self.stopping.is_cancelled() {
            // Counted from the start of the batch, not of the shutdown; either bounds the wait.
            left > visibility.saturating_sub(LAST_TRIES)
        } else {
            !left.is_zero()
        }
    }

    fn confirm(&self, group: &mut Vec<Answer>, outcomes: &[Settled], is_repeated: bool) {
        let now = Instant::now();
        let mut counts = BTreeMap::<(PartitionKey, &'static str), (EventKind, u64)>::new();
        let mut replies = Vec::with_capacity(group.len());
        let mut stored = Vec::with_capacity(group.len());

        for (answer, outcome) in group.iter_mut().zip(outcomes) {
            // An earlier call whose reply was lost may have taken effect. Before `good_until`, no
            // other consumer can have the message, so `Lost` then counts as success.
            let acted_before = is_repeated && now < answer.good_until;
            let is_done = *outcome == Settled::Done || acted_before;
            stored.push(is_done);
            if is_done && let Some(given_up) = &answer.given_up {
                self.log_given_up(&answer.settlement, given_up);
            }

            let kind = if is_done {
                answer.kind
            } else {
                EventKind::LeaseLost
            };
            let key = (answer.settlement.partition.clone(), kind.as_str());
            counts.entry(key).or_insert((kind, 0)).1 += 1;

            let outcome = if is_done {
                Ok(())
            } else {
                Err(self.lost(&answer.settlement))
            };
            if let Some(reply) = answer.reply.take() {
                replies.push((reply, outcome));
            }
        }

        for ((partition, _), (kind, count)) in counts {
            self.counts.add(kind, count);
            let Checked { topic, group, .. } = &*self.checked;
            self.backend
                .happened(topic, Some(group), &partition, kind, count);
        }

        self.resume(group, stored);
        group.clear();

        // Reply last, so that a caller's delivery is already counted when its call returns.
        for (reply, outcome) in replies {
            // The caller may have gone.
            let _ = reply.send(outcome);
        }
    }

    fn log_given_up(&self, settlement: &Settlement, given_up: &GivenUp) {
        let Checked {
            topic,
            group,
            subscriber,
            dead_letters,
            ..
        } = &*self.checked;
        let partition = &settlement.partition;
        let offset = settlement.offset;
        let GivenUp {
            id,
            attempts,
            error,
            span,
        } = given_up;

        let _entered = span.enter();
        match dead_letters {
            Some(letters) => tracing::error!(
                target: SUBSCRIBER,
                %topic, consumer_group = %group, subscriber_name = %subscriber, %partition,
                offset, %id, attempts, error, dead_letters = %letters,
                "message dead-lettered"
            ),
            None => tracing::error!(
                target: SUBSCRIBER,
                %topic, consumer_group = %group, subscriber_name = %subscriber, %partition,
                offset, %id, attempts, error,
                "message dropped: dead letters are disabled"
            ),
        }
    }

    fn lost(&self, settlement: &Settlement) -> Error {
        let topic = &self.checked.topic;
        let partition = &settlement.partition;
        Error::LeaseLost {
            message: format!("{topic}/{partition}@{}", settlement.offset),
        }
    }

    /// Reports settlements to the buffer, so that their partitions resume. `stored` says of each
    /// whether it took effect.
    fn resume(&self, group: &[Answer], stored: impl IntoIterator<Item = bool>) {
        let mut buffer = self.buffer.lock();
        for (answer, is_stored) in group.iter().zip(stored) {
            buffer.settled(&answer.settlement, answer.number, is_stored);
        }
    }

    fn fail(&self, group: &mut Vec<Answer>, error: Error) {
        self.resume(group, std::iter::repeat(false));
        self.log(
            &error,
            group.len(),
            "failed to settle deliveries; they will be redelivered",
        );

        let error = Arc::new(error);
        for answer in group.drain(..) {
            if let Some(reply) = answer.reply {
                let _ = reply.send(Err(Error::Batch(Arc::clone(&error))));
            }
        }
    }

    fn log(&self, error: &Error, deliveries: usize, message: &str) {
        let Checked {
            topic,
            group,
            subscriber,
            ..
        } = &*self.checked;

        tracing::warn!(
            target: SUBSCRIBER,
            %topic, consumer_group = %group, subscriber_name = %subscriber, deliveries, %error,
            "{message}"
        );
    }
}
