//! What the end of one job or batch costs does not depend on other jobs.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use async_trait::async_trait;
use goqueue_core::{
    Enqueued, Result,
    driver::{
        DeadLetterInfo, Driver, Inspect, JobInfo, JobState, Page, PageRequest, QueueStats, Removal,
        Selection,
    },
};
use goqueue_memory::MemoryDriver;

use super::*;
use crate::wrap::{Around, Wrapped};

#[derive(Debug, Default)]
struct Counts {
    /// The jobs that `peek` has returned. Only the reviews of workers use `quick_peek`.
    listed: AtomicUsize,
    reviewed_bytes: AtomicUsize,
    by_id: AtomicUsize,
}

#[derive(Debug)]
struct Counting(Arc<dyn Driver>, Arc<Counts>);

fn rig() -> (Rig, Arc<Counts>) {
    let counts = Arc::<Counts>::default();
    let driver = Counting(Arc::new(MemoryDriver::new()), Arc::clone(&counts));
    (Rig::on(Arc::new(Wrapped(driver))), counts)
}

impl Counting {
    fn own(&self) -> &dyn Inspect {
        self.0.inspect().unwrap()
    }
}

impl Around for Counting {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }
}

#[async_trait]
impl Inspect for Counting {
    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        let page = self.own().peek(queue, state, page).await?;
        self.1.listed.fetch_add(page.items.len(), Relaxed);
        Ok(page)
    }

    async fn quick_peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        let page = self.own().peek(queue, state, page).await?;
        self.1
            .reviewed_bytes
            .fetch_add(page.items.iter().map(|job| job.body.len()).sum(), Relaxed);
        Ok(page)
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        self.1.by_id.fetch_add(1, Relaxed);
        self.own().job(queue, id).await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.1.by_id.fetch_add(1, Relaxed);
        self.own().remove(queue, id).await
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.own().queues().await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.own().stats(queue).await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.own().dead_letters(queue, page).await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        self.own().dead_letter(queue, id).await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.own().requeue_dead(queue, which).await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.own().delete_dead(queue, which).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        self.own().purge(queue).await
    }
}

async fn add_delayed(queue: &Queue, jobs: usize, bytes: usize) {
    let jobs = (0..jobs).map(|_| Task("x".repeat(bytes), 0));
    queue.enqueue_all(jobs).delay(HOUR * 1_000).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_plain_job_takes_three_calls() {
    let (rig, counts) = rig();
    let id = rig.queue.enqueue(task("a")).delay(HOUR).await.unwrap().id();
    assert_eq!(
        rig.queue.job("default", id).cancel().await.unwrap(),
        Cancelled::Cancelled
    );
    let of_store = [Op::State, Op::StateWrite].map(|op| rig.faults.calls(op));
    assert_eq!((counts.by_id.load(Relaxed), of_store), (2, [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn the_whole_life_of_a_workflow_or_batch_lists_no_job() {
    let mut lookups = Vec::new();
    for others in [50, 500] {
        let (rig, counts) = rig();
        let (queue, minute) = (&rig.queue, HOUR / 60);
        add_delayed(queue, others, 1).await;
        rig.start(|worker| worker);
        let with_key = || {
            queue
                .enqueue(task("keyed"))
                .unique_key("key")
                .delay(HOUR * 2_000)
        };
        let mut flows = [with_key(), queue.enqueue(task("quick"))].map(|job| {
            let mut flow = queue.workflow("w").keep(minute);
            flow.add("only", job);
            Some(flow)
        });
        let cancelled = flows[0].take().unwrap().enqueue().await.unwrap();
        let succeeded = flows[1].take().unwrap().enqueue().await.unwrap();
        let unserved = queue.enqueue(task("unserved")).queue("other");
        let stalled = queue
            .batch("b")
            .deadline(minute)
            .enqueue_all([unserved])
            .await
            .unwrap();
        assert!(cancelled.cancel().await.unwrap());
        assert!(matches!(with_key().await, Ok(Enqueued::Stored(_))));
        pass(500).await;
        for flow in [cancelled, succeeded] {
            assert!(matches!(
                flow.status().await,
                Err(Error::UnknownBatch { .. })
            ));
        }
        assert!(stalled.status().await.unwrap().has_ended());
        assert_eq!(counts.listed.load(Relaxed), 0);
        lookups.push(counts.by_id.load(Relaxed));
    }
    assert_eq!(lookups[0], lookups[1]);
}

#[tokio::test(start_paused = true)]
async fn workers_read_no_job_when_a_running_one_is_cancelled() {
    let (rig, counts) = rig();
    add_delayed(&rig.queue, 200, 1).await;
    let id = rig
        .queue
        .enqueue(Task("long".into(), 999))
        .tracked(HOUR)
        .await
        .unwrap()
        .id();
    let _workers = Vec::from_iter((0..20).map(|_| rig.process().start(|worker| worker)));
    pass(20).await;
    counts.reviewed_bytes.store(0, Relaxed);
    assert_eq!(
        rig.queue.job("default", id).cancel().await.unwrap(),
        Cancelled::Stopping
    );
    pass(60).await;
    assert_eq!(
        (
            end_of(&rig.queue, id).await,
            counts.reviewed_bytes.load(Relaxed)
        ),
        (JobStatus::Cancelled, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_turn_reviews_few_bytes() {
    let (rig, counts) = rig();
    add_delayed(&rig.queue, 120, 50_000).await;
    rig.start(|worker| worker);
    pass(20).await;
    counts.reviewed_bytes.store(0, Relaxed);
    rig.process().start(|worker| worker);
    pass(20).await;
    assert!(
        (1..500_000).contains(&counts.reviewed_bytes.load(Relaxed)),
        "{counts:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_packed_batch_lists_no_job() {
    let (rig, counts) = rig();
    add_delayed(&rig.queue, 500, 1).await;
    let start = rig.queue.batch("b").into_job([task("member")]).unwrap();
    let batch = rig.queue.batch_by_id(start.id());
    rig.queue.enqueue(start).delay(HOUR).await.unwrap();
    assert!(batch.cancel().await.unwrap());
    assert_eq!(counts.listed.load(Relaxed), 0);
    rig.start(|worker| worker);
    pass(7_200).await;
    let state = batch.status().await.unwrap().state;
    assert_eq!(
        (state, rig.runs("member")),
        (goqueue_core::BatchState::Cancelled, 0)
    );
}
