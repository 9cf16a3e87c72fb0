//! Leaves a message that this consumer cannot read to a newer one, for a limited time.
//!
//! During a deploy, the publisher may already send a new variant. A dead letter would let the next
//! message of its key run first. So the message is snoozed, which holds its key and spends no attempt.

use std::time::{Duration, UNIX_EPOCH};

use goqueue_core::{JobError, JobErrorKind, system};
use tokio::time::Instant;

use super::Consumer;
use crate::{Message, telemetry::target::SUBSCRIBER};

/// The bounds of a pause. Within them, it is as long as the message has already waited.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

impl Consumer {
    /// Turns the error for an unreadable payload into a snooze, unless the message has waited long
    /// enough.
    pub(super) fn leave_if_unreadable(&self, message: &Message, error: JobError) -> JobError {
        if error.kind() != JobErrorKind::Undecodable {
            return error;
        }

        // Consumers are replaced during the wait, so only the message can tell how long that is.
        let published = UNIX_EPOCH + Duration::from_millis(message.published_at);
        let waited = system::now().duration_since(published).unwrap_or_default();
        if waited >= self.patience {
            return error;
        }

        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= PAUSES.1) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                target: SUBSCRIBER,
                topic = %self.checked.topic, consumer_group = %self.checked.group,
                partition = %message.partition, id = %message.id, %error,
                "failed to read the payload of a message, leaving it for another consumer"
            );
        }
        JobError::snooze(waited.clamp(PAUSES.0, PAUSES.1))
    }
}
