//! The state that the tasks of a subscription share, and the logging of their failures.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    acker::{Answer, Answers, GivenUp},
    buffer::{Buffer, Ready, Wakers},
    counts::Counts,
};
use crate::telemetry::target::SUBSCRIBER;
use crate::{
    backend::Backend,
    config::Checked,
    message::Message,
    observe::EventKind,
    store::{Dead, SubscriberId, Verdict},
};
use goqueue_core::error::Error;

/// How long a kind of failure is not logged again, however many partitions it affects.
const QUIET_FOR: Duration = Duration::from_secs(10);

/// State shared by the tasks and deliveries of one subscription.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) backend: Backend,
    pub(super) checked: Arc<Checked>,
    pub(super) me: SubscriberId,
    pub(super) buffer: Arc<Mutex<Buffer>>,
    pub(super) wakers: Arc<Wakers>,
    /// Whether this subscription has registered its group. If so, the group has no earlier acks.
    pub(super) is_new_group: bool,
    /// Whether this is the first subscriber of its group, which does the upkeep.
    pub(super) is_first: AtomicBool,
    /// Whether more partitions wait than the subscriber may lease.
    pub(super) is_crowded: AtomicBool,
    pub(super) answers: Answers,
    pub(super) counts: Arc<Counts>,
    pub(super) stopping: CancellationToken,
    pub(super) failures: Failures,
    /// The error that has ended the subscription.
    pub(super) error: Mutex<Option<Error>>,
}

/// When each kind of failure was last logged, and how often it has happened since.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<HashMap<&'static str, (Instant, u64)>>);

impl Failures {
    /// Returns the number of suppressed failures of this kind if this one should be logged.
    fn note(&self, doing: &'static str) -> Option<u64> {
        let mut kinds = self.0.lock();
        let now = Instant::now();

        match kinds.get_mut(doing) {
            Some((logged, since)) if now.duration_since(*logged) < QUIET_FOR => {
                *since += 1;
                None
            }
            Some((logged, since)) => {
                *logged = now;
                Some(mem::take(since))
            }
            None => {
                kinds.insert(doing, (now, 0));
                Some(0)
            }
        }
    }
}

impl Shared {
    /// Returns how to settle a message that failed for good, and what to log once that is stored.
    pub(super) fn giving_up(
        &self,
        message: &Message,
        attempts: u32,
        error: String,
    ) -> (Verdict, EventKind, Option<Box<GivenUp>>) {
        let given_up = Some(Box::new(GivenUp {
            id: message.id.to_string(),
            attempts,
            error: error.clone(),
            span: tracing::Span::current(),
        }));

        let Some(letters) = &self.checked.dead_letters else {
            return (Verdict::Ack, EventKind::Dropped, given_up);
        };
        let dead = Dead {
            topic: letters.clone(),
            attempts,
            error,
        };
        (Verdict::Dead(dead), EventKind::DeadLettered, given_up)
    }

    /// Returns undelivered messages to the backend; their attempts do not count.
    pub(super) fn release(&self, undelivered: Vec<Ready>) {
        self.answers.release(undelivered);
    }

    pub(super) fn settle_undelivered(
        &self,
        ready: &Ready,
        verdict: Verdict,
        kind: EventKind,
        given_up: Option<Box<GivenUp>>,
    ) {
        self.answers
            .leave(Answer::undelivered(ready, verdict, kind, given_up));
    }

    /// Logs a failure that will be retried, unless one of its kind was logged recently.
    pub(super) fn warn(&self, doing: &'static str, error: &Error) {
        let Some(not_logged) = self.failures.note(doing) else {
            return;
        };

        let Checked { topic, group, .. } = &*self.checked;
        tracing::warn!(
            target: SUBSCRIBER,
            %topic, consumer_group = %group, subscriber_name = %self.me.name, %error,
            not_logged, "failed to {doing}; retrying"
        );
    }
}

impl Shared {
    /// Logs a failure that is not retried.
    pub(super) fn warn_last(&self, doing: &'static str, error: &dyn std::fmt::Display) {
        let Checked { topic, group, .. } = &*self.checked;
        tracing::warn!(
            target: SUBSCRIBER,
            %topic, consumer_group = %group, subscriber_name = %self.me.name, %error,
            "failed to {doing}; leaving it to expire"
        );
    }
}
