//! Leaves a message that this consumer cannot read to a newer one, for a limited time.
//!
//! During a deploy, the publisher may already send a new variant. A dead letter would let the next
//! message of its key run first. So the message is snoozed, which holds its key and spends no attempt.

use std::{
    collections::HashMap,
    time::{Duration, UNIX_EPOCH},
};

use goqueue_core::{JobError, JobErrorKind, system};
use tokio::time::Instant;

use super::Consumer;
use crate::{Message, PartitionKey, telemetry::target::SUBSCRIBER};

/// The bounds of a pause. Within them, it is as long as the message is old.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The last part of a wait, which one consumer has to see for itself. So a message that is old when
/// it is first delivered, after a delay or in a backlog, still outlasts a deploy.
const WATCHED: Duration = Duration::from_secs(3600);

/// What a consumer remembers of the messages that it cannot read.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    warned_at: Option<Instant>,
    /// When the last part of the wait has begun, by partition and offset.
    watched: HashMap<(PartitionKey, u64), Instant>,
}

impl Unreadable {
    /// Consumers are replaced during a wait of a day, so most of it goes by the age of the message.
    fn has_waited(&mut self, message: &Message, age: Duration, patience: Duration) -> bool {
        let last_part = patience.min(WATCHED);
        if age + last_part < patience {
            return false;
        }

        // Forgets the messages that have ended, but only before the table would grow.
        if self.watched.len() == self.watched.capacity() {
            self.watched
                .retain(|_, since| since.elapsed() < WATCHED * 2);
        }
        let key = (message.partition.clone(), message.offset);
        let since = self.watched.entry(key).or_insert_with(Instant::now);
        since.elapsed() >= last_part
    }
}

impl Consumer {
    /// Turns the error for an unreadable payload into a snooze, unless the message has waited long
    /// enough.
    pub(super) fn leave_if_unreadable(&self, message: &Message, error: JobError) -> JobError {
        if error.kind() != JobErrorKind::Undecodable {
            return error;
        }

        let published = UNIX_EPOCH + Duration::from_millis(message.published_at);
        let age = system::now().duration_since(published).unwrap_or_default();
        let mut unreadable = self.unreadable.lock();
        if unreadable.has_waited(message, age, self.patience) {
            return error;
        }

        if (unreadable.warned_at).is_none_or(|at| at.elapsed() >= PAUSES.1) {
            unreadable.warned_at = Some(Instant::now());
            tracing::warn!(
                target: SUBSCRIBER,
                topic = %self.checked.topic, consumer_group = %self.checked.group,
                partition = %message.partition, id = %message.id, %error,
                "failed to read the payload of a message, leaving it for another consumer"
            );
        }
        JobError::snooze(age.clamp(PAUSES.0, PAUSES.1))
    }
}
