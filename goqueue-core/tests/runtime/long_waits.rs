//! The records beside a job last as long as the job.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    Handler, Job, JobContext, JobError, JobId, JobResult, QueueName, WorkerBuilder,
    driver::{Record, RecordKey, RecordWrite, Selection, WriteCondition},
};
use goqueue_memory::testing::TestQueue;
use serde::{Deserialize, Serialize};

use crate::rig::pass;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Charges in a step. Its first run then ends in this way.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Order {
    Snoozes(u32),
    Fails(u32),
    Dies,
    FailsAndSnoozes(u32),
}

#[derive(Default)]
struct Counts {
    runs: AtomicU32,
    charges: AtomicU32,
}

impl Job for Order {
    const NAME: &'static str = "order";
}

impl Handler for Order {
    async fn handle(self, cx: JobContext) -> JobResult {
        let counts = cx.state::<Arc<Counts>>()?;
        let charge = async || Ok::<_, JobError>(counts.charges.fetch_add(1, Relaxed));
        cx.step("charge", charge).await?;
        Err(match (self, counts.runs.fetch_add(1, Relaxed)) {
            (Self::Snoozes(days), 0) | (Self::FailsAndSnoozes(days), 1) => {
                JobError::snooze(DAY * days)
            }
            (Self::Fails(days), 0) => JobError::retry_in(DAY * days, "failed"),
            (Self::FailsAndSnoozes(_), 0) => JobError::retry_in(Duration::ZERO, "failed"),
            (Self::Dies, 0) => JobError::permanent("failed"),
            _ => return Ok(()),
        })
    }
}

struct Shop {
    test: TestQueue,
    counts: Arc<Counts>,
    id: JobId,
}

impl Shop {
    async fn new(order: Order) -> Self {
        let test = TestQueue::new();
        let id = test.queue().enqueue(order).await.unwrap().id();
        Self {
            test,
            counts: Arc::default(),
            id,
        }
    }

    fn worker(&self) -> WorkerBuilder {
        let worker = self.test.worker().only_registered().register::<Order>();
        worker.state(Arc::clone(&self.counts))
    }

    async fn drain_after(&self, days: u32) {
        self.test.advance(DAY * days);
        self.test.drain_with(self.worker()).await.unwrap();
    }

    fn runs_and_charges(&self) -> [u32; 2] {
        [&self.counts.runs, &self.counts.charges].map(|count| count.load(Relaxed))
    }

    fn step(&self) -> RecordKey {
        RecordKey::new("step", format!("{}/charge", self.id))
    }

    /// Returns how many of these records there are: the step, its index, and the errors.
    async fn records(&self) -> usize {
        let of_job = |kind| RecordKey::new(kind, self.id.to_string());
        let keys = vec![self.step(), of_job("steps"), of_job("attempts")];
        let records = self.test.queue().state_store().unwrap().read(keys).await;
        records.unwrap().iter().flatten().count()
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_outlasts_a_long_snooze_or_retry() {
    for days in [31, 365] {
        for order in [Order::Snoozes(days), Order::Fails(days)] {
            let shop = Shop::new(order).await;
            shop.drain_after(0).await;
            shop.drain_after(days + 1).await;
            assert_eq!(
                (shop.runs_and_charges(), shop.records().await),
                ([2, 1], 0),
                "{order:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_outlasts_a_pause_of_years() {
    let shop = Shop::new(Order::Snoozes(1)).await;
    shop.drain_after(0).await;
    shop.test.queue().pause("default").await.unwrap();
    for _ in 0..8 {
        shop.drain_after(100).await;
    }
    shop.test.queue().resume("default").await.unwrap();
    shop.drain_after(0).await;
    assert_eq!((shop.runs_and_charges(), shop.records().await), ([2, 1], 0));
}

#[tokio::test(start_paused = true)]
async fn a_step_that_an_older_worker_has_stored_is_renewed() {
    let shop = Shop::new(Order::Snoozes(31)).await;
    let record = Record::new(br#"{"v":1,"value":7}"#.to_vec());
    let write = RecordWrite {
        expires_in: Some(DAY * 30),
        ..RecordWrite::new(shop.step(), WriteCondition::Absent, Some(record))
    };
    let store = shop.test.queue().state_store().unwrap();
    store.write(vec![write]).await.unwrap();
    shop.drain_after(0).await;
    shop.drain_after(32).await;
    assert_eq!(shop.runs_and_charges(), [2, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_steps_of_a_job_that_was_removed_are_deleted() {
    let name = QueueName::new("default").unwrap();
    for order in [Order::Snoozes(300), Order::Dies] {
        let shop = Shop::new(order).await;
        shop.drain_after(0).await;
        assert_eq!(shop.records().await, 2, "{order:?}");
        let inspect = shop.test.queue().inspect().unwrap();
        inspect.purge(&name).await.unwrap();
        inspect.delete_dead(&name, Selection::All).await.unwrap();
        shop.drain_after(31).await;
        assert_eq!(shop.records().await, 0, "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_errors_outlast_a_snooze_and_a_pause() {
    let shop = Shop::new(Order::FailsAndSnoozes(31)).await;
    shop.drain_after(0).await;
    shop.test.queue().pause("default").await.unwrap();
    tokio::spawn(shop.worker().build().unwrap().run());
    for days in [32, 5, 5, 5] {
        shop.test.advance(DAY * days);
        pass(610).await;
        assert_eq!(shop.records().await, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn steps_without_an_index_last_as_long_as_their_job() {
    let shop = Shop::new(Order::Snoozes(90)).await;
    shop.test.queue().pause("default").await.unwrap();
    let step = |key, days| RecordWrite {
        expires_in: Some(DAY * days),
        ..RecordWrite::new(
            key,
            WriteCondition::Absent,
            Some(Record::new(br#"{"v":1,"value":7}"#.to_vec())),
        )
    };
    // One from before the index, and many whose worker was lost before it could delete them.
    let gone =
        Vec::from_iter((0..300).map(|_| RecordKey::new("step", format!("{}/a", JobId::new()))));
    let writes = gone
        .iter()
        .map(|key| step(key.clone(), 400))
        .chain([step(shop.step(), 30)]);
    let store = shop.test.queue().state_store().unwrap();
    store.write(writes.collect()).await.unwrap();
    shop.drain_after(29).await;
    shop.drain_after(40).await;
    assert_eq!(store.read(gone).await.unwrap().iter().flatten().count(), 0);
    shop.test.queue().resume("default").await.unwrap();
    shop.drain_after(0).await;
    assert_eq!(shop.runs_and_charges(), [1, 0]);
}
