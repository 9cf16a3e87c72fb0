//! A driver that counts the calls of an observer. The tests of the command use it too.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_conformance::wrap::{Around, Wrapped};
use goqueue_core::{
    JobId, Queue, QueueName, Result, async_trait,
    driver::{
        Blocking, DeadLetterInfo, Driver, DueRecords, Inspect, JobInfo, JobState, Page,
        PageRequest, QueueStats, QuickStats, Record, RecordKey, RecordWrite, Selection, StateStore,
        WriteOutcome,
    },
};

/// Returns a queue on the same backend, and the number of its calls that read jobs or use records.
pub(crate) fn counted(queue: &Queue) -> (Queue, Arc<AtomicU64>) {
    let calls = Arc::<AtomicU64>::default();
    let counting = Counting {
        inner: Arc::clone(queue.driver()),
        calls: Arc::clone(&calls),
    };
    (Queue::new(Wrapped(counting)), calls)
}

#[derive(Debug)]
struct Counting {
    inner: Arc<dyn Driver>,
    calls: Arc<AtomicU64>,
}

impl Counting {
    fn lists(&self) -> &dyn Inspect {
        self.calls.fetch_add(1, Relaxed);
        self.inner.inspect().unwrap()
    }

    fn records(&self) -> &dyn StateStore {
        self.calls.fetch_add(1, Relaxed);
        self.inner.state().unwrap()
    }
}

impl Around for Counting {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }
}

#[async_trait]
impl Inspect for Counting {
    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.lists().queues().await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.lists().stats(queue).await
    }

    async fn quick_stats(&self, queue: &QueueName) -> Result<QuickStats> {
        self.lists().quick_stats(queue).await
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        self.lists().peek(queue, state, page).await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.lists().dead_letters(queue, page).await
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.lists().newest_dead_letters(queue, page).await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        self.lists().dead_letter(queue, id).await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.lists().requeue_dead(queue, which).await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.lists().delete_dead(queue, which).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        self.lists().purge(queue).await
    }

    /// The first page asks for it once for each call.
    fn blocking(&self) -> Option<&dyn Blocking> {
        self.lists().blocking()
    }
}

#[async_trait]
impl StateStore for Counting {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        self.records().read(keys).await
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        self.records().write(writes).await
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.records().due(keys, hold).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.records().list(kind, page).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.records().scan(page).await
    }
}
