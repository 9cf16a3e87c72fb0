//! Jobs that never reach their queue, although their callers have their ids.

use goqueue_core::{JobError, Worker, driver::Selection, mover::Mover};
use goqueue_memory::MemoryDriver;

use super::*;
use crate::rig::without_lookups;

#[derive(Serialize, Deserialize)]
struct Fragile(bool);

impl Job for Fragile {
    const NAME: &'static str = "fragile";
}

/// Runs the jobs that are due. With `is_broken`, the fragile ones die.
async fn drain(queue: &Queue, is_broken: bool) {
    let run = move |Fragile(is_fragile), _| async move {
        match is_fragile && is_broken {
            true => Err(JobError::permanent("broken")),
            false => Ok(()),
        }
    };
    let worker = Worker::builder(queue).only_registered().handle(run);
    worker.build().unwrap().drain().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_skipped_job_counts_as_cancelled_until_it_runs_after_all() {
    let without = without_lookups(Arc::new(MemoryDriver::new()));
    for queue in [Queue::new(MemoryDriver::new()), without] {
        let mut flow = queue.workflow("w");
        let first = flow.add("first", Fragile(true)).id();
        flow.add("second", queue.enqueue(Fragile(false)).tracked(HOUR))
            .after(first);
        let id = flow.enqueue().await.unwrap().jobs().await.unwrap()[1].id;
        let job = queue.job("default", id);
        assert_eq!(job.status().await.unwrap(), JobStatus::Waiting);
        drain(&queue, true).await;
        assert_eq!(end_of(&queue, id).await, JobStatus::Cancelled);
        assert_eq!(job.status().await.unwrap(), JobStatus::Cancelled);

        let name = QueueName::new("default").unwrap();
        let retried = queue.inspect().unwrap().requeue_dead(&name, Selection::All);
        assert_eq!(retried.await.unwrap(), 1);
        drain(&queue, false).await;
        assert_eq!(job.status().await.unwrap(), JobStatus::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tracked_job_that_an_outbox_drops_as_a_duplicate_has_an_outcome() {
    let outbox = Rig::new().queue;
    let target = Rig::new().queue;
    let holder = target.enqueue(task("holder")).unique_key("k").tracked(HOUR);
    let holder = holder.await.unwrap().id();
    let duplicate = outbox
        .enqueue(task("duplicate"))
        .unique_key("k")
        .tracked(HOUR);
    let duplicate = duplicate.await.unwrap().id();
    let report = Mover::new(&outbox, &target).forward_until(pass(5)).await;
    assert_eq!(report.unwrap().duplicates, 1);
    assert_eq!(end_of(&target, duplicate).await, JobStatus::Cancelled);
    let holder = target.job("default", holder);
    assert_eq!(holder.status().await.unwrap(), JobStatus::Waiting);
}
