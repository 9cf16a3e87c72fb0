//! Deadlines, and the deletion of old batches. The key of a timer begins with its time, so workers read only the first few.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{
    BatchId, BatchState,
    head::{CANCEL_WAIT, Head, Kind},
    ledger::{Ledger, insert, random},
    marks::Mark,
    member::AT_ONCE,
};
use crate::{
    driver::{PageRequest, RecordKey, RecordWrite},
    error::Result,
    queue::Queue,
    state::Versioned,
    telemetry::unix_millis,
};

pub(super) const TIMER: &str = "batchtimer";
/// How often a worker checks for due timers.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a due timer belongs to one worker.
const HOLD: Duration = Duration::from_secs(15);
/// In milliseconds, like all times of a batch.
const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;
/// How long a batch that has ended is kept at least while jobs of it are in queues.
pub(super) const KEEP_PENDING: u64 = 14 * DAY;
/// How long a cancelled batch is kept while jobs of it are in queues. They can be delayed by a year.
const KEEP_CANCELLED: u64 = 400 * DAY;

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Timer {
    batch: BatchId,
    /// Set in the timer that recurs until it deletes the batch. The others only repair it once.
    owns: Option<Owned>,
}

/// What it takes to delete a batch without its head.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Owned {
    kind: Kind,
    dependents: usize,
    created_at: u64,
}

/// Runs until aborted.
pub(crate) async fn run(queue: &Queue) {
    loop {
        sleep(INTERVAL).await;
        if let Err(error) = fire_due(queue).await {
            tracing::debug!(%error, "failed to check the deadlines of batches");
        }
    }
}

/// Fires the timers that are due, and that no other worker has.
pub(crate) async fn fire_due(queue: &Queue) -> Result<()> {
    let Some(store) = queue.state_store() else {
        return Ok(());
    };
    let mut request = PageRequest::first(AT_ONCE);
    loop {
        let page = queue
            .within_deadline("read state", store.list(TIMER, request.clone()))
            .await?;
        let keys: Vec<_> = page
            .items
            .into_iter()
            .map(|(id, _)| RecordKey::new(TIMER, id))
            .collect();
        if let Some(last) = keys.last() {
            let due = queue
                .within_deadline("read state", store.due(keys.clone(), HOLD))
                .await?;
            let now = unix_millis(due.now);
            let (clock, mut fires) = (
                Arc::new(Mutex::new(Some((Instant::now(), now)))),
                Vec::new(),
            );
            for (key, record) in keys.iter().zip(due.records) {
                if let Some(timer) =
                    record.and_then(|record| Versioned::<Timer>::decode_or_warn(key, &record))
                {
                    let ledger = Ledger::with_clock(queue, timer.value.batch, &clock);
                    fires.push(async move {
                        if let Err(error) = ledger.fire(key, timer.value.owns).await {
                            tracing::warn!(%error, batch = %ledger.id, "failed to check a batch; retrying");
                        }
                    });
                }
            }
            join_all(fires).await;
            if last.id > format!("{now:015}~") {
                return Ok(());
            }
        }
        request.after = page.next;
        if request.after.is_none() {
            return Ok(());
        }
    }
}

impl Ledger {
    pub(super) async fn start_timer(&self, head: &Head) -> Result<()> {
        let owned = Owned {
            kind: head.kind,
            dependents: head.dependents.0.len(),
            created_at: head.created_at,
        };
        self.set_timer(head.created_at + head.deadline.min(head.keep), Some(owned))
            .await
    }

    /// Lets a worker repair the batch at this time.
    pub(super) async fn check_at(&self, time: u64) -> Result<()> {
        self.set_timer(time, None).await
    }

    async fn set_timer(&self, time: u64, owns: Option<Owned>) -> Result<()> {
        let key = RecordKey::new(TIMER, format!("{time:015}-{:x}", random()));
        let write = RecordWrite {
            expires_in: None,
            wakes_in: Some(Duration::from_millis(
                time.saturating_sub(self.now().await?),
            )),
            ..insert(
                key,
                &Timer {
                    batch: self.id,
                    owns,
                },
            )
        };
        self.write(&[write]).await.map(drop)
    }

    async fn fire(&self, key: &RecordKey, owns: Option<Owned>) -> Result<()> {
        let (now, head) = (self.now().await?, self.advance(true, |_| {}).await?);
        if let Some(head) = &head {
            self.cancel_fans(head).await?;
        }
        let next = match (head, owns) {
            (
                Some(Head {
                    state: BatchState::Running,
                    cancelled_at: Some(at),
                    ..
                }),
                _,
            ) => Some(at + CANCEL_WAIT),
            (Some(head), Some(_)) => self.check_times(&head, now).await?,
            // Its creator may still be writing. The pauses double.
            (None, Some(Owned { created_at, .. })) if now < created_at + DAY => {
                Some(now + now.saturating_sub(created_at) + 1)
            }
            _ => None,
        };
        match (next, owns) {
            (Some(next), _) => self.set_timer(next, owns).await?,
            (None, Some(owned)) => self.delete_rest(owned).await?,
            (None, None) => {}
        }
        self.delete(vec![key.clone()]).await
    }

    /// Ends or deletes the batch if its time has come. Returns when to check again, unless it is deleted.
    async fn check_times(&self, head: &Head, now: u64) -> Result<Option<u64>> {
        let (counts, progress) = self.count(head).await?;
        let has = |mark| head.dependents.0.contains(&mark);
        // A batch that ends does not move its timer.
        let soon = now + head.keep.max(MINUTE);
        if head.state == BatchState::Running {
            // The batch of a job that has fanned out has its own deadline.
            let deadline = head.deadline + if has(Mark::FannedOut) { now } else { progress };
            if now < deadline {
                return Ok(Some(deadline.min(soon)));
            }
            let expire = |current: &mut Head| {
                if current == head {
                    current.state = BatchState::Expired;
                }
            };
            self.advance(false, expire).await?;
            return Ok(Some(soon.min(now + head.deadline)));
        }
        // Jobs in queues still need the head: to be dropped, or to read the status.
        let keep = match (
            counts.pending > 0 || has(Mark::Queued) || has(Mark::Released),
            head.state,
        ) {
            (true, BatchState::Cancelled) => head.keep.max(KEEP_CANCELLED),
            (true, _) => head.keep.max(KEEP_PENDING),
            (false, _) => head.keep,
        };
        if now < progress + keep {
            return Ok(Some(soon.min(progress + keep)));
        }
        if let Some((workflow, _)) = head.parent
            && self.other(workflow).head().await?.is_some()
        {
            return Ok(Some(soon));
        }
        self.delete_pages(head).await?;
        self.delete(vec![self.head_key()]).await?;
        Ok(None)
    }

    async fn delete_rest(&self, owned: Owned) -> Result<()> {
        let (mut documents, mut others): (Vec<_>, Vec<_>) = (0..owned.dependents)
            .map(|at| (self.job_key(at), self.output_key(at)))
            .unzip();
        documents.push(self.graph_key());
        others.push(self.index_key(owned.kind));
        self.delete_documents(&documents).await?;
        self.delete(others).await
    }
}
