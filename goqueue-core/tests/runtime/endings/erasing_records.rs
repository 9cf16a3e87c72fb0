//! `erase` where only a record has the tag.

use goqueue_core::driver::WriteCondition;
use goqueue_memory::MemoryDriver;
use serde_json::json;

use super::*;
use crate::meddling::{Moment, meddled, records, set};

const TAG: &str = "customer:7";

#[derive(Serialize, Deserialize)]
enum Order {
    /// Stores a step, and works for a minute.
    Charges,
    /// Gets the output of a child with the tag, and waits for an hour.
    Calls,
}

impl Job for Order {
    const NAME: &'static str = "order";
}

impl Handler for Order {
    async fn handle(self, cx: JobContext) -> JobResult {
        if let Self::Calls = self {
            let child = cx.queue_handle().enqueue(task("child")).tag(TAG);
            cx.call::<()>("child", child).await?;
            return cx.sleep("delivery", HOUR).await;
        }
        cx.step("charge", || async { JobResult::Ok(()) }).await?;
        pass(60).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn erase_deletes_the_steps_that_a_job_which_has_succeeded_has_left() {
    let rig = Rig::new();
    let queue = &rig.queue;
    let job = queue.enqueue(Order::Charges).tag(TAG).tracked(HOUR);
    job.await.unwrap();
    rig.start(|worker| worker.register::<Order>());
    pass(30).await;
    let mut steps = records(queue, "step").await;
    pass(60).await;
    // As if the worker had been lost before it deleted them.
    for step in &mut steps {
        step.condition = WriteCondition::Always;
    }
    queue.state_store().unwrap().write(steps).await.unwrap();
    assert!(!records(queue, "step").await.is_empty());

    assert!(!queue.erase(TAG).await.unwrap().has_live());
    assert!(records(queue, "step").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn erase_reports_a_parent_without_the_tag_under_the_queue_that_it_is_in() {
    let rig = Rig::new();
    let queue = &rig.queue;
    let id = queue.enqueue(Order::Calls).await.unwrap().id();
    rig.start(|worker| worker.register::<Order>());
    pass(20).await;
    assert_eq!(queue.jobs().move_to_queue("later").await.unwrap().done, 1);
    let live = queue.erase(TAG).await.unwrap().live_jobs;
    assert_eq!(live, [(QueueName::new("later").unwrap(), id)]);
}

#[tokio::test(start_paused = true)]
async fn erase_keeps_the_steps_of_a_first_run_in_another_backend() {
    let there = Rig::new();
    let here = Queue::new(MemoryDriver::new()).with_state(Arc::clone(there.queue.driver()));
    let job = there.queue.enqueue(Order::Charges).tag(TAG);
    let id = job.await.unwrap().id();
    there.start(|worker| worker.register::<Order>());
    pass(1).await;
    let live = here.erase(TAG).await.unwrap().live_jobs;
    assert_eq!(live, [(QueueName::new("default").unwrap(), id)]);
    assert!(!records(&here, "step").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn erase_leaves_a_record_of_a_kind_that_it_does_not_know() {
    let (queue, record) = (Rig::new().queue, json!({ "v": 1, "with_tags": [TAG] }));
    set(&queue, "future", JobId::new().to_string(), Some(record)).await;
    assert!(!queue.erase(TAG).await.unwrap().has_live());
    assert_eq!(records(&queue, "future").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn erase_does_what_it_can_with_a_store_that_cannot_list_all_records() {
    let queue = meddled(&Rig::new().queue, Moment::Never, async {});
    let id = queue.enqueue(task("a")).tag(TAG).await.unwrap().id();
    let live = queue.erase(TAG).await.unwrap().live_jobs;
    assert_eq!(live, [(QueueName::new("default").unwrap(), id)]);
}
