//! Receives all messages of a queue, each one once. SQS may deliver a message twice, return none
//! although it has some, and count too few or too many, so none of these alone ends a scan.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::OwnedMutexGuard, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    claim::Receive,
    driver::Inner,
    error::{Fault, Meaning},
    inspect::INSPECT,
    limits::{MAX_BATCH, MIN_WAIT},
    message::Message,
    names::Kind,
    queues::SqsQueue,
};

/// How long messages are hidden at most, after a crash.
const HIDDEN: Duration = Duration::from_secs(60);
/// How long the counts of SQS lag, with a margin. It also outlasts [`HIDDEN`].
const LAG: Duration = Duration::from_secs(65);
/// How many long polls in a row look for messages that are counted and do not arrive.
const POLLS: usize = 5;

/// A lock per queue URL: concurrent scans would hide messages from each other.
pub(crate) type Scans = Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>;

pub(crate) struct Scan {
    inner: Arc<Inner>,
    queue: Arc<SqsQueue>,
    kind: Kind,
    /// The approximate number of messages at the start.
    expected: usize,
    /// Messages sent after this time, by the service's clock, are new.
    start: u64,
    /// The number of received messages that were sent before the scan started.
    old: usize,
    /// The number of new messages that were received since the last old message.
    new: usize,
    seen: HashSet<String>,
    /// The messages to make visible again, by id, and when they were last hidden.
    kept: HashMap<String, Arc<Message>>,
    renewed: Instant,
    /// The approximate number of messages that were out of reach at the end.
    pub(crate) missed: usize,
    cancelled: CancellationToken,
    _alone: OwnedMutexGuard<()>,
}

/// How sure a scan has to be that it has seen everything.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// An empty receive is enough if the count agrees.
    Counted,
    /// A long poll must be empty.
    Empty,
    /// Like `Empty`, but waits up to [`LAG`] while SQS counts further dead letters. Only waiting
    /// shows whether the count is out of date, or another process hides those dead letters.
    Confirmed,
}

impl Scan {
    pub(crate) async fn start(
        inner: Arc<Inner>,
        queue: Arc<SqsQueue>,
        kind: Kind,
        cancelled: CancellationToken,
    ) -> Result<Self, Fault> {
        let lock = Arc::clone(inner.scans.lock().entry(queue.url.clone()).or_default());
        let mut scan = Self {
            _alone: lock.lock_owned().await,
            // The estimate of the clock is a little behind.
            start: inner.clock.now().saturating_add(1_000),
            inner,
            queue,
            kind,
            expected: 0,
            old: 0,
            new: 0,
            seen: HashSet::new(),
            kept: HashMap::new(),
            renewed: Instant::now(),
            missed: 0,
            cancelled,
        };

        let (visible, hidden) = scan.left().await?;
        scan.expected = visible + hidden;
        Ok(scan)
    }

    /// Returns the next messages; none at the end. The caller deletes or [keeps](Self::keep) each
    /// of them.
    pub(crate) async fn next(&mut self, until: Until) -> Result<Vec<Arc<Message>>, Fault> {
        let mut wait = Duration::ZERO;
        let mut polls = 0;
        let mut repeats = 0;
        let awaits_counts = until == Until::Confirmed && matches!(self.kind, Kind::DeadLetters);
        let began = Instant::now();

        while !self.cancelled.is_cancelled() && !self.has_caught_up() {
            if self.renewed.elapsed() > HIDDEN / 2 {
                self.renewed = Instant::now();
                self.hide_kept(HIDDEN).await;
            }

            let receive = Receive {
                max: MAX_BATCH,
                lease: HIDDEN,
                wait,
            };
            let received = self.inner.receive(&self.queue, receive).await?;

            let is_empty = received.is_empty();
            let unseen = self.unseen(received).await;
            if !unseen.is_empty() {
                return Ok(unseen);
            }

            let seen = self.seen.len();
            if !is_empty {
                repeats += 1;
                if repeats > seen + MAX_BATCH {
                    self.missed = self.expected.saturating_sub(seen);
                    break;
                }
            } else if wait.is_zero() {
                if until == Until::Counted && seen > 0 && seen == self.expected {
                    break;
                }
                wait = MIN_WAIT;
            } else {
                if self.old >= self.expected {
                    break;
                }

                polls += 1;
                let is_last = polls >= POLLS && (!awaits_counts || began.elapsed() >= LAG);
                let (visible, hidden) = self.left().await?;
                if visible + hidden == 0 || is_last {
                    // Visible messages would have arrived by now: their count is out of date.
                    self.missed = hidden;
                    break;
                }

                if polls == POLLS {
                    tracing::warn!(
                        "SQS counts more dead letters than were read; waiting up to a minute for its counts"
                    );
                }
            }
        }

        Ok(Vec::new())
    }

    /// Returns whether only new messages arrive, which must not keep the scan from ending.
    fn has_caught_up(&self) -> bool {
        self.new > 0 && (self.old >= self.expected || self.new > self.expected)
    }

    /// Counts the visible messages, and the dead letters that other processes hide. Hidden jobs are
    /// running.
    async fn left(&self) -> Result<(usize, usize), Fault> {
        let counts = self.inner.counts(&self.queue).await?;
        let hidden = match self.kind {
            Kind::Jobs => 0,
            Kind::DeadLetters => (counts.hidden as usize).saturating_sub(self.kept.len()),
        };
        Ok((counts.visible as usize, hidden))
    }

    /// Returns the messages that arrive for the first time. A repeated message replaces its earlier
    /// delivery, since only the latest receipt handle is valid. If the caller has deleted that
    /// message, it is deleted again.
    async fn unseen(&mut self, received: Vec<Arc<Message>>) -> Vec<Arc<Message>> {
        let mut unseen = Vec::<Arc<Message>>::new();
        let mut deleted = Vec::new();

        for message in received {
            let id = &message.message_id;
            let twin = unseen.iter_mut().find(|other| other.message_id == *id);
            if let Some(earlier) = twin.or(self.kept.get_mut(id)) {
                *earlier = message;
            } else if self.seen.insert(id.clone()) {
                unseen.push(message);
            } else {
                deleted.push(message);
            }
        }

        let old = unseen.iter().filter(|one| one.sent <= self.start).count();
        self.old += old;
        self.new = if old == 0 { self.new + unseen.len() } else { 0 };

        log_failures(self.inner.delete(deleted, INSPECT).await);
        unseen
    }

    /// Leaves a message in its queue, hidden until the end.
    pub(crate) fn keep(&mut self, message: Arc<Message>) {
        self.kept.insert(message.message_id.clone(), message);
    }

    /// Makes the kept messages visible. If that fails, they are visible within a minute.
    pub(crate) async fn end(self) {
        self.hide_kept(Duration::ZERO).await;
    }

    async fn hide_kept(&self, by: Duration) {
        let kept = self
            .kept
            .values()
            .map(|message| (Arc::clone(message), by))
            .collect();
        log_failures(self.inner.hide(kept, INSPECT).await);
    }
}

fn log_failures(results: Vec<Result<String, Fault>>) {
    let mut faults = results.into_iter().filter_map(Result::err);
    if let Some(fault) = faults.find(|fault| fault.meaning != Meaning::Gone) {
        tracing::warn!(
            error = fault.text(),
            "failed to hide, show or delete scanned messages; they are visible within a minute"
        );
    }
}
