//! Messages that are fetched and not yet delivered to the program.
//!
//! Each partition worker has its own queue and checks its free space before fetching, so no message
//! spends its visibility timeout waiting for space. The queues are drained round-robin, so a long
//! one does not delay the others.
//!
//! Unlike a channel, the buffer also lets a worker take back the messages that were not delivered.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::Notify, time::Instant};

use crate::{
    names::PartitionKey,
    store::{Delivered, OpenMessage, Receipt, Settled, Settlement, Verdict},
};

/// A fetched message.
#[derive(Debug)]
pub(super) struct Ready {
    pub(super) delivered: Delivered,
    pub(super) receipt: Receipt,
    /// Until when no other consumer receives it, by this program's clock.
    pub(super) good_until: Instant,
}

impl Ready {
    pub(super) fn open(&self) -> OpenMessage {
        OpenMessage {
            partition: self.delivered.message.partition.clone(),
            offset: self.delivered.message.offset,
            receipt: self.receipt,
        }
    }

    pub(super) fn settlement(&self, verdict: Verdict) -> Settlement {
        Settlement {
            partition: self.delivered.message.partition.clone(),
            offset: self.delivered.message.offset,
            receipt: self.receipt,
            verdict,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Buffer(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    /// By partition. While a worker is being replaced, its partition has two.
    queues: BTreeMap<QueueId, QueueState>,
    /// The queues that are not empty, the next one to read first.
    turns: VecDeque<QueueId>,
    last: u64,
    /// The queue whose suspect message the program received last.
    suspect: Option<QueueId>,
    waker: Option<Waker>,
    is_closed: bool,
}

type QueueId = (PartitionKey, u64);

#[derive(Debug)]
struct QueueState {
    ready: VecDeque<Ready>,
    /// Postponed messages whose settlement is not stored yet. Until then nothing is delivered;
    /// afterwards the backend blocks the partition.
    postponing: usize,
    /// How many messages were postponed.
    postponed: u64,
    /// Set if the last message may crash the program: nothing is fetched until the program asks for
    /// another one, or the message times out.
    suspect_until: Option<Instant>,
    changed: Arc<Notify>,
    /// Notifies the worker when this many messages are left.
    notify_at: Option<usize>,
}

/// One worker's queue. Dropping it drops its messages.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    buffer: Arc<Buffer>,
    id: QueueId,
    changed: Arc<Notify>,
}

impl Queues {
    fn of<'a>(&'a mut self, partition: &PartitionKey) -> impl Iterator<Item = &'a mut QueueState> {
        let all = (partition.clone(), 0)..=(partition.clone(), u64::MAX);
        self.queues.range_mut(all).map(|(_, queue)| queue)
    }
}

impl Buffer {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock()
    }

    /// Creates a queue that notifies its worker when it is drained down to `notify_at`.
    pub(super) fn open(
        self: &Arc<Self>,
        partition: PartitionKey,
        notify_at: Option<usize>,
    ) -> PartitionQueue {
        let mut queues = self.queues();
        queues.last += 1;
        let (id, changed) = ((partition, queues.last), Arc::new(Notify::new()));
        let state = QueueState {
            ready: VecDeque::new(),
            postponing: 0,
            postponed: 0,
            suspect_until: None,
            changed: Arc::clone(&changed),
            notify_at,
        };
        queues.queues.insert(id.clone(), state);
        let buffer = Arc::clone(self);
        PartitionQueue {
            buffer,
            id,
            changed,
        }
    }

    /// Returns the next message, round-robin; `None` once the buffer is closed and empty.
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<Ready>> {
        let mut guard = self.queues();
        let queues = &mut *guard;
        if let Some(id) = queues.suspect.take()
            && let Some(queue) = queues.queues.get_mut(&id)
        {
            queue.suspect_until = None;
            queue.changed.notify_one();
        }
        while let Some(id) = queues.turns.pop_front() {
            let Some(queue) = queues.queues.get_mut(&id) else {
                continue;
            };
            let Some(ready) = queue.ready.pop_front() else {
                continue;
            };
            if queue.notify_at == Some(queue.ready.len()) {
                queue.changed.notify_one();
            }
            if !queue.ready.is_empty() {
                queues.turns.push_back(id);
            } else if queue.suspect_until.is_some() {
                queues.suspect = Some(id);
            }
            return Poll::Ready(Some(ready));
        }
        if queues.is_closed {
            return Poll::Ready(None);
        }
        queues.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Makes the workers of these partitions fetch at once.
    pub(super) fn wake<'a>(&self, partitions: impl IntoIterator<Item = &'a PartitionKey>) {
        let mut queues = self.queues();
        for partition in partitions {
            queues
                .of(partition)
                .for_each(|queue| queue.changed.notify_one());
        }
    }

    /// Returns the partitions that are being read.
    pub(super) fn partitions(&self) -> Vec<PartitionKey> {
        self.queues().queues.keys().map(|id| id.0.clone()).collect()
    }

    /// Returns whether no partition is being read.
    pub(super) fn has_no_queue(&self) -> bool {
        self.queues().queues.is_empty()
    }

    /// Stops delivery of a partition until [`resume`](Buffer::resume). Returns its buffered
    /// messages.
    pub(super) fn hold(&self, partition: &PartitionKey) -> Vec<Ready> {
        let mut held = Vec::new();
        for queue in self.queues().of(partition) {
            queue.postponing += 1;
            queue.postponed += 1;
            queue.suspect_until = None;
            held.extend(queue.ready.drain(..));
        }
        held
    }

    /// Ends a [`hold`](Buffer::hold).
    pub(super) fn resume(&self, partition: &PartitionKey) {
        for queue in self.queues().of(partition) {
            queue.postponing = queue.postponing.saturating_sub(1);
            queue.changed.notify_one();
        }
    }

    /// Returns all buffered messages.
    pub(super) fn waiting(&self) -> Vec<OpenMessage> {
        let queues = self.queues();
        let ready = queues.queues.values().flat_map(|queue| &queue.ready);
        ready.map(Ready::open).collect()
    }

    /// Extends the buffered messages that are still leased until `until`, and drops the others.
    pub(super) fn extended(&self, waited: &[OpenMessage], still: &[Settled], until: Instant) {
        let outcomes: HashMap<_, _> = waited.iter().zip(still).collect();
        let mut queues = self.queues();
        for partition in waited.chunk_by(|a, b| a.partition == b.partition) {
            for queue in queues.of(&partition[0].partition) {
                queue.ready.retain_mut(|ready| {
                    let outcome = outcomes.get(&ready.open());
                    if outcome == Some(&&Settled::Done) {
                        ready.good_until = until;
                    }
                    outcome != Some(&&Settled::Lost)
                });
                if queue.suspect_until.is_some() {
                    queue.suspect_until = queue.ready.back().map(|ready| ready.good_until);
                }
            }
        }
    }

    /// Ends the stream once the buffer is empty.
    pub(super) fn close(&self) {
        let mut queues = self.queues();
        queues.is_closed = true;
        if let Some(waker) = queues.waker.take() {
            waker.wake();
        }
    }
}

impl PartitionQueue {
    fn with<T>(&self, look: impl FnOnce(&mut QueueState) -> T) -> Option<T> {
        self.buffer.queues().queues.get_mut(&self.id).map(look)
    }

    pub(super) fn len(&self) -> usize {
        self.with(|queue| queue.ready.len()).unwrap_or_default()
    }

    /// Returns how many messages were postponed, for [`push`](PartitionQueue::push), or `None` if
    /// nothing may be fetched now. [`changed`](PartitionQueue::changed) returns when it may.
    pub(super) fn may_fetch(&self) -> Option<u64> {
        let may_fetch = |queue: &mut QueueState| {
            let is_suspect = queue
                .suspect_until
                .is_some_and(|until| until > Instant::now());
            (queue.postponing == 0 && !is_suspect).then_some(queue.postponed)
        };
        self.with(may_fetch).flatten()
    }

    /// Queues messages for delivery. Returns them if a message was postponed since they were
    /// fetched.
    pub(super) fn push(&self, ready: Vec<Ready>, postponed: u64) -> Vec<Ready> {
        let mut guard = self.buffer.queues();
        let queues = &mut *guard;
        let Some(queue) = queues.queues.get_mut(&self.id) else {
            return ready;
        };
        if ready.is_empty() || queue.postponed != postponed {
            return ready;
        }
        // Messages whose last delivery timed out are fetched alone.
        queue.suspect_until = match &ready[..] {
            [one] if one.delivered.attempt > 1 => Some(one.good_until),
            _ => None,
        };
        if queue.ready.is_empty() {
            queues.turns.push_back(self.id.clone());
        }
        queue.ready.extend(ready);
        if let Some(waker) = queues.waker.take() {
            waker.wake();
        }
        Vec::new()
    }

    /// Removes and returns the undelivered messages.
    pub(super) fn withdraw(&self) -> Vec<Ready> {
        self.with(|queue| queue.ready.drain(..).collect())
            .unwrap_or_default()
    }

    /// Waits for free space or for something to fetch.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for PartitionQueue {
    fn drop(&mut self) {
        self.buffer.queues().queues.remove(&self.id);
    }
}
