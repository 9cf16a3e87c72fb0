//! What the end of one job or batch costs does not depend on other jobs.

use std::sync::atomic::Ordering::Relaxed;

use goqueue_core::Enqueued;
use goqueue_memory::MemoryDriver;

use super::*;
use crate::inspecting::{Inspecting, Lookups};

fn rig() -> (Rig, Arc<Lookups>) {
    let (driver, counts) = Inspecting::counted(Arc::new(MemoryDriver::new()));
    (Rig::on(Arc::new(driver)), counts)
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
