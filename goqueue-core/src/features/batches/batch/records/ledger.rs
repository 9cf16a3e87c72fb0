//! Access to the records of one batch or workflow. `mod.rs` explains the terms.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, mpsc::UnboundedSender},
    time::Instant,
};
use uuid::Uuid;

use super::{
    graph::Graph,
    head::{Head, Kind},
    kinds,
    pages::SeenPages,
    shape::Shape,
};
use crate::{
    batch::{
        BatchId,
        running::admission::{Ask, Found},
    },
    driver::{Record, RecordKey},
    error::{Error, Result, capability},
    job::{JobId, QueueName},
    queue::{Form, Queue},
    store::{Clock, Combiner, Entry, Reading, RecordKind, Store},
    system::hash,
};

/// How long a head that was read counts as current. A cancellation takes this long to be noticed.
pub(crate) const FRESH: Duration = Duration::from_secs(1);
/// The number of records that are kept in memory at a time.
pub(crate) const CHUNK: usize = 100;

/// The records of one batch, and what this process remembers of them.
#[derive(Debug)]
pub(crate) struct Ledger {
    pub(crate) queue: Queue,
    pub(crate) id: BatchId,
    clock: Clock,
    /// Set in a worker, which ends the packed jobs that are sent here.
    pub(crate) ended: Option<UnboundedSender<(QueueName, JobId)>>,
    /// The last head that was read or written, and when. The inner `None` means that the read found
    /// no head.
    recent: Mutex<Option<(Instant, Option<Arc<Head>>)>>,
    /// Shares one read among the callers of `recent_head`.
    reading: Combiner<(), Option<Arc<Head>>>,
    /// The head as it was just read or written, for the next change. That then needs no read.
    known: Mutex<Option<Record>>,
    graph: OnceCell<Graph>,
    shape: OnceCell<Shape>,
    pub(crate) seen: SeenPages,
    pub(crate) admitting: Combiner<Ask, Found>,
    pub(crate) numbering: Combiner<(u64, BTreeSet<Form>), u64>,
    pub(crate) enlisting: Combiner<Vec<u64>, ()>,
}

impl Ledger {
    pub(crate) fn new(queue: &Queue, id: BatchId) -> Self {
        Self::with_clock(queue, id, &Clock::default())
    }

    pub(crate) fn with_clock(queue: &Queue, id: BatchId, clock: &Clock) -> Self {
        Self {
            queue: queue.clone(),
            id,
            clock: clock.clone(),
            ended: None,
            recent: Mutex::default(),
            reading: Combiner::default(),
            known: Mutex::default(),
            graph: OnceCell::new(),
            shape: OnceCell::new(),
            seen: SeenPages::default(),
            admitting: Combiner::gathering(),
            numbering: Combiner::default(),
            enlisting: Combiner::default(),
        }
    }

    pub(crate) fn other(&self, id: BatchId) -> Self {
        Self {
            ended: self.ended.clone(),
            ..Self::with_clock(&self.queue, id, &self.clock)
        }
    }

    /// Returns the batch into which a job of this workflow fans out.
    pub(crate) fn fan(&self, dependent: usize) -> Self {
        let (high, low) = self.id.0.as_u64_pair();
        // Keeps the time, the version and the variant.
        let low = low ^ (hash([low, dependent as u64]) >> 2);
        self.other(BatchId(Uuid::from_u64_pair(high, low)))
    }

    /// Reads the head of the workflow whose job has fanned out into this batch.
    pub(crate) async fn workflow_of(&self, head: &Head) -> Result<Option<Arc<Head>>> {
        match head.parent {
            Some((workflow, _)) => self.other(workflow).head().await,
            None => Ok(None),
        }
    }

    pub(crate) fn key(&self, kind: RecordKind, part: impl fmt::Display) -> RecordKey {
        kind.key(format!("{}/{part}", self.id))
    }

    pub(crate) fn head_key(&self) -> RecordKey {
        kinds::HEAD.key(self.id.to_string())
    }

    /// Returns the key by which the batch is listed. Newer ones sort first.
    pub(crate) fn index_key(&self, kind: Kind) -> RecordKey {
        kind.listed().key(format!("{:032x}", !self.id.0.as_u128()))
    }

    pub(crate) fn graph_key(&self) -> RecordKey {
        self.key(kinds::DOCUMENT, "graph")
    }

    pub(crate) fn job_key(&self, dependent: usize) -> RecordKey {
        self.key(kinds::DOCUMENT, dependent)
    }

    pub(crate) fn output_key(&self, dependent: usize) -> RecordKey {
        self.key(kinds::OUTPUT, dependent)
    }

    pub(crate) fn store(&self) -> Result<Store<'_>> {
        self.queue.store(capability::BATCHES)
    }

    pub(crate) async fn clock(&self) -> Result<Reading> {
        self.clock.read(self.store()?, FRESH).await
    }

    /// Like [`now`](Self::now), for the time of a progress, which need not be exact. Makes no call
    /// at the end of most jobs.
    pub(crate) async fn roughly_now(&self) -> Result<u64> {
        let reading = self.clock.read(self.store()?, 60 * FRESH).await?;
        Ok(reading.earliest())
    }

    /// Returns the time of the store, in milliseconds since the Unix epoch.
    pub(crate) async fn now(&self) -> Result<u64> {
        Ok(self.clock().await?.earliest())
    }

    /// Reads the head. `None` if the batch does not exist yet, or no longer.
    pub(crate) async fn head(&self) -> Result<Option<Arc<Head>>> {
        let head = self.store()?.get(&self.head_key()).await?.map(Arc::new);
        *self.recent.lock() = Some((Instant::now(), head.clone()));
        Ok(head)
    }

    /// Keeps a head that is known to be current.
    pub(crate) fn remember(&self, head: &Head) {
        *self.recent.lock() = Some((Instant::now(), Some(Arc::new(head.clone()))));
    }

    /// Lets the next change of the head start from this record.
    pub(crate) fn continue_from(&self, head: Option<Record>) {
        *self.known.lock() = head;
    }

    pub(crate) fn take_known(&self) -> Option<Record> {
        self.known.lock().take()
    }

    /// Returns the head that was read last, however long ago.
    pub(crate) fn last_head(&self) -> Option<Arc<Head>> {
        self.recent.lock().as_ref()?.1.clone()
    }

    /// Returns the head if it was read just now.
    pub(crate) fn cached_head(&self) -> Option<Arc<Head>> {
        self.recent
            .lock()
            .as_ref()
            .filter(|(at, _)| at.elapsed() < FRESH)?
            .1
            .clone()
    }

    /// Reads the head unless that was done just now. Concurrent callers share the read.
    pub(crate) async fn recent_head(&self) -> Result<Option<Arc<Head>>> {
        let serve = |callers: Vec<()>| async move {
            let head = match self.cached_head() {
                Some(head) => Some(head),
                None => self.head().await?,
            };
            Ok(vec![head; callers.len()])
        };

        let read = self.reading.submit((), serve);
        self.store()?.within("read state", read).await
    }

    pub(crate) fn unknown(&self, kind: Kind) -> Error {
        Error::UnknownBatch {
            kind: kind.as_str(),
            id: self.id,
        }
    }

    /// Changes the head and returns it, without ending the batch or releasing jobs. That counts as
    /// progress.
    pub(crate) async fn change_head(&self, change: impl Fn(&mut Head)) -> Result<Head> {
        let now = self.now().await?;
        let change = |head: &mut Head| {
            change(head);
            head.changed_at = head.changed_at.max(now);
        };
        self.update_head(change).await
    }

    /// Like [`change_head`](Self::change_head), for a change that does not count as progress.
    pub(crate) async fn update_head(&self, change: impl Fn(&mut Head)) -> Result<Head> {
        let change = &change;
        let update = |mut head: Entry<Head>| async move {
            if !head.exists() {
                return Err(self.unknown(Kind::Batch));
            }

            let before = head.value.clone();
            change(&mut head.value);
            Ok(((head.value != before).then(|| head.write()), head.value))
        };

        let key = self.head_key();
        let known = self.take_known();
        let head = self.store()?.update_from(key, known, update).await?;
        self.remember(&head);
        Ok(head)
    }

    /// Uses this graph instead of the stored one.
    pub(crate) fn with_graph(mut self, graph: Option<Graph>) -> Self {
        self.graph = OnceCell::new_with(graph);
        self
    }

    pub(crate) async fn graph(&self) -> Result<&Graph> {
        let read = || async {
            let graph = self.read_documents(&[self.graph_key()]).await?.pop();
            graph.flatten().ok_or_else(|| self.unknown(Kind::Workflow))
        };
        self.graph.get_or_try_init(read).await
    }

    pub(crate) async fn shape<'a>(&'a self, head: &'a Head) -> Result<&'a Shape> {
        let read = || async { self.graph().await.map(Shape::of) };
        match &head.shape {
            Some(shape) => Ok(shape),
            None => self.shape.get_or_try_init(read).await,
        }
    }
}
