//! How many calls the first page makes to the backend.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use async_trait::async_trait;
use goqueue_conformance::wrap::{Around, Wrapped};
use goqueue_core::{
    Result,
    driver::{
        Blocking, DeadLetterInfo, Driver, DueRecords, Inspect, JobInfo, JobState, Page,
        PageRequest, QueueStats, QuickStats, Record, RecordKey, RecordWrite, Selection, StateStore,
        WriteOutcome,
    },
};

use super::{Access, Browser, Dashboard, Duration, JobId, Queue, QueueName};
use crate::outages::{Mail, Server, enqueue, hang_tenant, pass};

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
}

/// Returns the calls of a new dashboard for its first page, five minutes into a situation.
async fn calls(situation: &str, backlog: usize) -> u64 {
    let queue = Browser::open().queue;
    Server::start(&queue, |worker| worker.concurrency(8));
    match situation {
        "idle" => enqueue(&queue, Mail::Taking(0), 10).await,
        "failing" => enqueue(&queue, Mail::Refused, 214).await,
        "tenant" => hang_tenant(&queue).await,
        "hanging" => enqueue(&queue, Mail::Hanging, 8).await,
        _ => {}
    }
    for _ in 0..backlog / 1_000 {
        enqueue(&queue, Mail::Taking(1), 1_000).await;
    }
    pass(300).await;
    let calls = Arc::<AtomicU64>::default();
    let queue = Queue::new(Wrapped(Counting {
        inner: Arc::clone(queue.driver()),
        calls: Arc::clone(&calls),
    }));
    let dashboard = Dashboard::new(&queue, Access::read_only());
    Browser { queue, dashboard }.see("?").await;
    calls.load(Relaxed)
}

#[tokio::test(start_paused = true)]
async fn the_first_page_makes_few_calls_in_each_situation() {
    let situations = [
        ("idle", 0),
        ("failing", 0),
        ("tenant", 0),
        ("busy", 5_000),
        ("hanging", 5_000),
    ];
    let mut counts = Vec::new();
    for (situation, backlog) in situations {
        counts.push(calls(situation, backlog).await);
    }
    assert_eq!(counts, [5, 22, 15, 14, 17]);
}

/// `GOQUEUE_TEST_JOBS` sets the larger backlog.
#[tokio::test(start_paused = true)]
async fn the_calls_of_the_first_page_do_not_grow_with_the_backlog() {
    let jobs = std::env::var("GOQUEUE_TEST_JOBS").map_or(50_000, |jobs| jobs.parse().unwrap());
    for situation in ["busy", "hanging"] {
        let few = calls(situation, jobs / 10).await;
        println!("{situation}: {few} calls");
        assert_eq!(calls(situation, jobs).await, few, "{situation}");
    }
}
