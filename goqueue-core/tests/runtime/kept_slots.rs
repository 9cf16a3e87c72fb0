//! The slots that a worker keeps for queues without a running job.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Job, JobContext, JobResult, Result, WorkerBuilder, async_trait,
    driver::{Capabilities, Claim, ClaimRequest, Driver},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    rig::{Rig, Task, pass},
    wrap::{Around, Op, Wrapped},
};

/// The seconds that a job takes which stands for one that hangs.
const LONG: u64 = 1_000;

fn serving(queues: &[&str], slots: usize) -> impl FnOnce(WorkerBuilder) -> WorkerBuilder {
    let queues = Vec::from_iter(queues.iter().map(ToString::to_string));
    move |worker| {
        let add = |worker: WorkerBuilder, queue| worker.queue(queue, 1);
        queues.into_iter().fold(worker.concurrency(slots), add)
    }
}

/// Enqueues jobs that have the name of their queue as their tag, and lets a second pass.
async fn enqueue(rig: &Rig, queue: &str, jobs: usize, seconds: u64) {
    let tasks = (0..jobs).map(|_| Task(queue.into(), seconds));
    rig.queue.enqueue_all(tasks).queue(queue).await.unwrap();
    pass(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_leaves_one_slot_for_each_other_queue_up_to_an_eighth() {
    let names = ["a", "b", "c", "d", "e", "f"];
    for (queues, slots, used) in [(1, 32, 32), (2, 7, 7), (2, 8, 7), (4, 32, 29), (6, 32, 28)] {
        let rig = Rig::new();
        rig.start(serving(&names[..queues], slots));
        enqueue(&rig, "a", 40, LONG).await;
        assert_eq!(rig.runs("a"), used, "{queues} queues, {slots} slots");
    }
}

#[tokio::test(start_paused = true)]
async fn each_other_queue_gets_one_kept_slot() {
    let rig = Rig::new();
    rig.start(serving(&["a", "b", "c", "mail"], 32));
    for queue in ["a", "b", "c"] {
        enqueue(&rig, queue, 40, LONG).await;
    }
    enqueue(&rig, "mail", 100, 0).await;

    let runs = ["a", "b", "c", "mail"].map(|queue| rig.runs(queue));
    assert_eq!(runs, [29, 1, 1, 100]);
}

#[tokio::test(start_paused = true)]
async fn queues_that_all_have_a_backlog_use_all_slots() {
    let rig = Rig::new();
    enqueue(&rig, "a", 40, LONG).await;
    enqueue(&rig, "b", 40, LONG).await;
    rig.start(serving(&["a", "b"], 32));
    pass(1).await;
    assert_eq!((rig.runs("a"), rig.runs("b")), (16, 16));
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_concurrency_keeps_the_bound_and_the_slots() {
    let rig = Rig::new();
    let worker = rig.start(serving(&["a", "mail"], 4));
    enqueue(&rig, "a", 20, 100).await;

    worker.set_concurrency(16).unwrap();
    enqueue(&rig, "mail", 1, 0).await;
    assert_eq!((rig.runs("a"), rig.runs("mail")), (15, 1));

    // More jobs run than it has slots now.
    worker.set_concurrency(8).unwrap();
    enqueue(&rig, "mail", 1, 0).await;
    assert_eq!(rig.runs("mail"), 1);

    enqueue(&rig, "a", 20, LONG).await;
    pass(300).await;
    enqueue(&rig, "mail", 1, 0).await;
    assert_eq!((worker.stats().in_flight, rig.runs("mail")), (7, 3));
}

#[tokio::test(start_paused = true)]
async fn a_stuck_worker_makes_no_more_claims_than_an_idle_one() {
    let claims = async |jobs| {
        let rig = Rig::new();
        rig.start(serving(&["a", "mail"], 8));
        enqueue(&rig, "a", jobs, LONG).await;

        let before = rig.faults.calls(Op::Claim);
        pass(600).await;
        rig.faults.calls(Op::Claim) - before
    };
    assert!(claims(20).await <= claims(0).await);
}

#[tokio::test(start_paused = true)]
async fn a_lower_concurrency_leaves_the_kept_slots_that_fit_into_it() {
    let rig = Rig::new();
    let worker = rig.start(serving(&["a", "b", "c", "mail"], 32));
    enqueue(&rig, "a", 40, LONG).await;

    worker.set_concurrency(30).unwrap();
    enqueue(&rig, "mail", 5, 0).await;
    assert_eq!((rig.runs("a"), rig.runs("mail")), (29, 5));
}

/// A backend on which a release spends an attempt. It notes how long each claim may wait.
#[derive(Debug)]
struct Fifo(Arc<dyn Driver>, Capabilities, Arc<Mutex<Vec<Duration>>>);

#[async_trait]
impl Around for Fifo {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn capabilities(&self) -> &Capabilities {
        &self.1
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.2.lock().push(request.wait);
        self.0.claim(request).await
    }
}

#[tokio::test(start_paused = true)]
async fn the_kept_slots_are_polled_once_a_second_if_a_release_spends_an_attempt() {
    let memory = Arc::new(MemoryDriver::new());
    let mut capabilities = memory.capabilities().clone();
    capabilities.release_without_attempt = false;
    let waits = Arc::<Mutex<Vec<_>>>::default();
    let rig = Rig::on(Arc::new(Wrapped(Fifo(
        memory,
        capabilities,
        Arc::clone(&waits),
    ))));
    rig.start(serving(&["a", "mail"], 8));
    enqueue(&rig, "a", 20, LONG).await;

    waits.lock().clear();
    pass(10).await;
    assert_eq!(*waits.lock(), [Duration::ZERO; 10]);

    enqueue(&rig, "mail", 5, 0).await;
    assert_eq!(rig.runs("mail"), 5);
}

#[derive(Serialize, Deserialize)]
struct Parent;

impl Job for Parent {
    const NAME: &'static str = "parent";
    const QUEUE: &'static str = "a";
}

/// Waits in its slot for a job in the other queue.
async fn await_child(_: Parent, cx: JobContext) -> JobResult {
    let day = Duration::from_hours(24);
    let queue = cx.queue_handle();
    let child = queue.enqueue(Task("child".into(), 1)).queue("b");
    let id = child.tracked(day).await?.id();
    Ok(queue.job("b", id).result(day).await?)
}

#[tokio::test(start_paused = true)]
async fn a_drain_runs_the_jobs_that_handlers_wait_for_in_their_slots() {
    let rig = Rig::new();
    rig.queue.enqueue_all((0..7).map(|_| Parent)).await.unwrap();

    let worker = rig.build(|worker| serving(&["a", "b"], 8)(worker).handle(await_child));
    let report = worker.drain().await.unwrap();
    assert_eq!((report.finished, report.failed), (14, 0));
}
