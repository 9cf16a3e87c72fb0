//! Access to the records of one batch or workflow.

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{
    BatchId,
    combiner::Combiner,
    graph::Graph,
    head::{Head, Kind},
};
use crate::{
    driver::{Record, RecordKey, RecordWrite, StateStore, WriteCondition, WriteOutcome},
    error::{Error, Result},
    queue::Queue,
    retry::{hash, jitter},
    state::{Versioned, encode, replace, store_time},
};

/// How long a head that was read counts as current. A cancellation takes this long to be noticed.
pub(super) const FRESH: Duration = Duration::from_secs(1);
/// The maximum number of records per call.
pub(super) const CHUNK: usize = 100;
/// The expiry of records that a timer deletes. Without any, stores would also list them.
pub(super) const UNTIL_DELETED: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The last reading of the store's clock.
pub(super) type Clock = Arc<Mutex<Option<(Instant, u64)>>>;

/// The records of one batch, and what this process remembers of them.
#[derive(Debug)]
pub(crate) struct Ledger {
    pub(crate) queue: Queue,
    pub(crate) id: BatchId,
    clock: Clock,
    recent: Mutex<Option<(Instant, Option<Arc<Head>>)>>,
    reading: tokio::sync::Mutex<()>,
    graph: OnceCell<Graph>,
    pub(super) numbering: Combiner<u64, u64>,
    pub(super) enlisting: Combiner<Vec<u64>, ()>,
}

impl Ledger {
    pub(crate) fn new(queue: &Queue, id: BatchId) -> Self {
        Self::with_clock(queue, id, &Clock::default())
    }

    pub(super) fn with_clock(queue: &Queue, id: BatchId, clock: &Clock) -> Self {
        Self {
            queue: queue.clone(),
            id,
            clock: Arc::clone(clock),
            recent: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
            graph: OnceCell::new(),
            numbering: Combiner::default(),
            enlisting: Combiner::default(),
        }
    }

    pub(crate) fn other(&self, id: BatchId) -> Self {
        Self::with_clock(&self.queue, id, &self.clock)
    }

    /// Returns the batch into which a job of this workflow fans out.
    pub(crate) fn fan(&self, dependent: usize) -> Self {
        let (high, low) = self.id.0.as_u64_pair();
        // Keeps the time, the version and the variant.
        let low = low ^ (hash([low, dependent as u64]) >> 2);
        self.other(BatchId(Uuid::from_u64_pair(high, low)))
    }

    pub(super) fn key(&self, kind: &'static str, part: impl fmt::Display) -> RecordKey {
        RecordKey::new(kind, format!("{}/{part}", self.id))
    }

    pub(super) fn head_key(&self) -> RecordKey {
        RecordKey::new("batchhead", self.id.to_string())
    }

    /// Returns the key by which the batch is listed. Newer ones sort first.
    pub(super) fn index_key(&self, kind: Kind) -> RecordKey {
        RecordKey::new(kind.as_str(), format!("{:032x}", !self.id.0.as_u128()))
    }

    pub(super) fn graph_key(&self) -> RecordKey {
        self.key("batchjob", "graph")
    }

    pub(super) fn job_key(&self, dependent: usize) -> RecordKey {
        self.key("batchjob", dependent)
    }

    pub(crate) fn output_key(&self, dependent: usize) -> RecordKey {
        self.key("batchoutput", dependent)
    }

    pub(super) fn store(&self) -> Result<&dyn StateStore> {
        self.queue.state("batches and workflows")
    }

    /// Returns the time of the store, in milliseconds since the Unix epoch.
    pub(super) async fn now(&self) -> Result<u64> {
        let last = *self.clock.lock();
        if let Some((at, time)) = last.filter(|(at, _)| at.elapsed() < FRESH) {
            return Ok(time + at.elapsed().as_millis() as u64);
        }
        let time = self
            .queue
            .within_deadline("read state", store_time(self.store()?))
            .await?;
        *self.clock.lock() = Some((Instant::now(), time));
        Ok(time)
    }

    pub(super) async fn read_all<T: DeserializeOwned>(
        &self,
        keys: &[RecordKey],
    ) -> Result<Vec<Option<Versioned<T>>>> {
        let mut found = Vec::with_capacity(keys.len());
        for keys in keys.chunks(CHUNK) {
            let read = self.store()?.read(keys.to_vec());
            let records = self.queue.within_deadline("read state", read).await?;
            for (key, record) in keys.iter().zip(records) {
                found.push(
                    record
                        .map(|record| Versioned::decode(key, &record))
                        .transpose()?,
                );
            }
        }
        Ok(found)
    }

    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        key: RecordKey,
    ) -> Result<Option<Versioned<T>>> {
        Ok(self.read_all(&[key]).await?.pop().flatten())
    }

    pub(super) async fn write(&self, writes: &[RecordWrite]) -> Result<Vec<WriteOutcome>> {
        let mut outcomes = Vec::with_capacity(writes.len());
        for writes in writes.chunks(CHUNK) {
            let write = self.store()?.write(writes.to_vec());
            outcomes.extend(self.queue.within_deadline("write state", write).await?);
        }
        Ok(outcomes)
    }

    pub(super) async fn delete(&self, keys: Vec<RecordKey>) -> Result<()> {
        for keys in keys.chunks(CHUNK) {
            let forget = self.store()?.forget(keys.to_vec());
            self.queue.within_deadline("write state", forget).await?;
        }
        Ok(())
    }

    /// Replaces a record. If it has changed since it was read, returns false when it is time to try again.
    pub(super) async fn swap<T: Serialize + DeserializeOwned>(
        &self,
        key: RecordKey,
        stored: Option<&Record>,
        value: &T,
        conflicts: &mut u32,
    ) -> Result<bool> {
        let (condition, record) = replace(stored, value);
        let write = RecordWrite {
            expires_in: Some(UNTIL_DELETED),
            ..RecordWrite::new(key, condition, Some(record))
        };
        let began = Instant::now();
        if self.write(&[write]).await? == [WriteOutcome::Done] {
            return Ok(true);
        }
        // The workers of a batch often meet at one record, and the winner has then just left it.
        *conflicts += 1;
        if *conflicts > 2 {
            let most = Duration::from_millis((1 << (*conflicts - 2).min(7)) - 1);
            sleep(jitter(most, began)).await;
        }
        Ok(false)
    }

    /// Reads the head. `None` if the batch does not exist yet, or no longer.
    pub(crate) async fn head(&self) -> Result<Option<Arc<Head>>> {
        let head = self
            .read(self.head_key())
            .await?
            .map(|found| Arc::new(found.value));
        *self.recent.lock() = Some((Instant::now(), head.clone()));
        Ok(head)
    }

    /// Keeps a head that is known to be current.
    pub(super) fn remember(&self, head: &Head) {
        *self.recent.lock() = Some((Instant::now(), Some(Arc::new(head.clone()))));
    }

    /// Returns the head if it was read just now.
    pub(super) fn cached_head(&self) -> Option<Arc<Head>> {
        self.recent
            .lock()
            .as_ref()
            .filter(|(at, _)| at.elapsed() < FRESH)?
            .1
            .clone()
    }

    /// Reads the head unless that was done just now. Concurrent callers share the read.
    pub(super) async fn recent_head(&self) -> Result<Option<Arc<Head>>> {
        let read = async {
            let _reading = self.reading.lock().await;
            match self.cached_head() {
                Some(head) => Ok(Some(head)),
                None => self.head().await,
            }
        };
        self.queue.within_deadline("read state", read).await
    }

    pub(super) fn unknown(&self, kind: Kind) -> Error {
        Error::UnknownBatch {
            kind: kind.as_str(),
            id: self.id,
        }
    }

    /// Changes the head of a batch without drawing conclusions, and returns it. That counts as progress.
    pub(super) async fn change_head(&self, change: impl Fn(&mut Head)) -> Result<Head> {
        let now = self.now().await?;
        let change = |head: &mut Head| {
            change(head);
            head.changed_at = head.changed_at.max(now);
        };
        self.update_head(change).await
    }

    /// Like [`change_head`](Self::change_head), for a change that is no progress.
    pub(super) async fn update_head(&self, change: impl Fn(&mut Head)) -> Result<Head> {
        let mut conflicts = 0;
        loop {
            let found = self.read::<Head>(self.head_key()).await?;
            let found = found.ok_or_else(|| self.unknown(Kind::Batch))?;
            let mut head = found.value.clone();
            change(&mut head);
            if head == found.value
                || self
                    .swap(self.head_key(), Some(&found.stored), &head, &mut conflicts)
                    .await?
            {
                self.remember(&head);
                return Ok(head);
            }
        }
    }

    pub(crate) async fn graph(&self) -> Result<&Graph> {
        let read = || async {
            let graph = self.read_documents(&[self.graph_key()]).await?.pop();
            graph.flatten().ok_or_else(|| self.unknown(Kind::Workflow))
        };
        self.graph.get_or_try_init(read).await
    }
}

/// Returns the write of a record that keeps its first value.
pub(super) fn insert(key: RecordKey, value: &impl Serialize) -> RecordWrite {
    RecordWrite {
        expires_in: Some(UNTIL_DELETED),
        ..RecordWrite::new(key, WriteCondition::Absent, Some(encode(value)))
    }
}

/// The largest random number. Readers of JSON keep it exact.
pub(super) const MAX_RANDOM: u64 = (1 << 53) - 1;

pub(super) fn random() -> u64 {
    crate::system::random_uuid().as_u64_pair().1 & MAX_RANDOM
}
