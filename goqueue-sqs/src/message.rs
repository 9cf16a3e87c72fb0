//! Received messages, and the local state of their leases. SQS can neither change a message nor
//! return it again, so its content is kept until the lease ends.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use aws_sdk_sqs::types::{Message as Raw, MessageSystemAttributeName as System};
use bytes::Bytes;
use goqueue_core::{
    JobId,
    driver::{Lease, LeaseToken, Reserved},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    attributes::{Attribute, BASE, DUE, DUE_IN, ENCODING, GROUP, ID, OWN, decoded},
    clock::ServerClock,
    limits::{longest_hide, millis},
    queues::SqsQueue,
};

/// The system attributes that a receive has to ask for.
pub(crate) const SYSTEM: [System; 5] = [
    System::ApproximateReceiveCount,
    System::ApproximateFirstReceiveTimestamp,
    System::SentTimestamp,
    System::MessageGroupId,
    System::SequenceNumber,
];

/// A message that was received by this process.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) queue: Arc<SqsQueue>,
    pub(crate) id: JobId,
    pub(crate) message_id: String,
    pub(crate) receipt: String,
    pub(crate) body: Bytes,
    /// The number of deliveries, including this one.
    pub(crate) attempt: u32,
    /// The earlier receives that this process has given back, and that `attempt` leaves out.
    pub(crate) unused: u32,
    /// When the message was sent and when it is due, by the service's clock, in milliseconds since
    /// the Unix epoch.
    pub(crate) sent: u64,
    pub(crate) due: Option<u64>,
    /// FIFO: the message group of the job, and the position in the queue.
    pub(crate) group: Option<String>,
    pub(crate) sequence: u128,
    own: HashMap<String, String>,
    pub(crate) foreign: Vec<Attribute>,
    /// The start of the receive.
    received: Instant,
    /// When the lease expires. `None` after it was settled.
    until: Mutex<Option<Instant>>,
    is_replaced: AtomicBool,
    /// The body that `restart` has set. The job starts afresh with this body when it is released.
    next_body: Mutex<Option<Bytes>>,
}

impl Message {
    /// Decodes a message. Returns `None` if it has no id or receipt handle. `longest` is the
    /// maximum time for which a message can be hidden.
    pub(crate) fn read(
        queue: &Arc<SqsQueue>,
        raw: Raw,
        (received, lease): (Instant, Duration),
        clock: &ServerClock,
        longest: Duration,
    ) -> Option<Self> {
        let mut own = HashMap::new();
        let mut foreign = Vec::new();
        for (name, value) in raw.message_attributes.unwrap_or_default() {
            match value.string_value() {
                Some(text) if OWN.contains(&&*name) => drop(own.insert(name, text.to_owned())),
                _ => foreign.push((name, value)),
            }
        }

        let system = raw.attributes.unwrap_or_default();
        let time = |name: System| system.get(&name)?.parse::<u64>().ok();
        let receives = time(System::ApproximateReceiveCount).unwrap_or(1).max(1);
        let sent = time(System::SentTimestamp).unwrap_or_else(|| clock.now());
        let first = time(System::ApproximateFirstReceiveTimestamp);

        if let (1, Some(first)) = (receives, first) {
            clock.was(first);
        }

        let due_in = number(&own, DUE_IN).map(|due_in: u64| sent.saturating_add(due_in));
        let due = number(&own, DUE).or(due_in);
        let early = early_receives(first, due, receives, millis(longest_hide(longest)));
        let deliveries = u32::try_from(receives - early).unwrap_or(u32::MAX);

        let message_id = raw.message_id?;
        // A foreign message has no job id.
        let id = own.get(ID).and_then(|id| id.parse().ok());
        let group = own
            .get(GROUP)
            .or_else(|| system.get(&System::MessageGroupId));
        let sequence = system.get(&System::SequenceNumber);

        Some(Self {
            queue: Arc::clone(queue),
            id: id.or_else(|| message_id.parse().ok())?,
            message_id,
            receipt: raw.receipt_handle?,
            body: decoded(
                raw.body.unwrap_or_default(),
                own.get(ENCODING).map(String::as_str),
            ),
            attempt: number(&own, BASE)
                .unwrap_or(0_u32)
                .saturating_add(deliveries),
            unused: 0,
            sent,
            due,
            group: group.cloned(),
            sequence: sequence.and_then(|text| text.parse().ok()).unwrap_or(0),
            own,
            foreign,
            received,
            until: Mutex::new(received.checked_add(lease)),
            is_replaced: AtomicBool::new(false),
            next_body: Mutex::new(None),
        })
    }

    /// Returns the message of a lease that is valid by the local clock. SQS would accept an expired
    /// receipt handle and perhaps do nothing.
    pub(crate) fn of(lease: &Lease) -> Option<Arc<Self>> {
        let message = lease.token.as_shared::<Self>()?;
        let is_same = message.id == lease.id && message.queue.name == lease.queue;
        (is_same && message.is_leased()).then_some(message)
    }

    pub(crate) fn reserved(self: Arc<Self>) -> Reserved {
        Reserved {
            body: self.body.clone(),
            attempt: self.attempt,
            // SQS counts all receives and does not distinguish lost ones.
            lost: 0,
            lease: Lease {
                queue: self.queue.name.clone(),
                id: self.id,
                token: LeaseToken::shared(self),
            },
        }
    }

    pub(crate) fn is_leased(&self) -> bool {
        self.until
            .lock()
            .is_some_and(|until| Instant::now() < until)
    }

    /// Sets the end of the lease. `None` ends it.
    pub(crate) fn set_until(&self, until: Option<Instant>) {
        *self.until.lock() = until;
    }

    pub(crate) fn restart(&self, body: Bytes) {
        *self.next_body.lock() = Some(body);
    }

    pub(crate) fn next_body(&self) -> Option<Bytes> {
        self.next_body.lock().clone()
    }

    /// Whether its replacement was sent, so that it only has to be deleted.
    pub(crate) fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Acquire)
    }

    pub(crate) fn set_replaced(&self) {
        self.is_replaced.store(true, Ordering::Release);
    }

    /// Returns how much longer the message can be hidden, given the limit `longest` after its
    /// receive.
    pub(crate) fn hideable(&self, longest: Duration) -> Duration {
        longest_hide(longest).saturating_sub(self.received.elapsed())
    }

    /// Returns an attribute of goqueue.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.own.get(name).map(String::as_str)
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        number(&self.own, name)
    }
}

fn number<T: std::str::FromStr>(own: &HashMap<String, String>, name: &str) -> Option<T> {
    own.get(name)?.parse().ok()
}

/// Returns the number of receives before the message was due, which do not count as deliveries.
/// Each of them hid the message until it was due, for up to `longest` at a time, so the number
/// follows from the time of the first receive.
fn early_receives(first: Option<u64>, due: Option<u64>, receives: u64, longest: u64) -> u64 {
    match (first, due) {
        (Some(first), Some(due)) if first < due => {
            (due - first).div_ceil(longest.max(1)).min(receives - 1)
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::early_receives;

    #[test]
    fn receives_before_the_due_time_are_not_deliveries() {
        const HALF_A_DAY: u64 = 43_200_000;
        let early = |first, due, receives| early_receives(first, due, receives, HALF_A_DAY);

        assert_eq!(early(Some(5), None, 3), 0, "never delayed");
        assert_eq!(early(Some(500), Some(400), 3), 0, "first received when due");
        assert_eq!(
            early(Some(100), Some(400), 1),
            0,
            "the early receive itself"
        );
        assert_eq!(early(Some(100), Some(400), 2), 1);
        assert_eq!(early(Some(100), Some(400), 5), 1, "later failures count");

        let longer = Some(HALF_A_DAY * 2 + 1);
        assert_eq!(early(Some(0), longer, 4), 3, "hidden three times");
        assert_eq!(early(None, Some(400), 2), 0);
    }
}
