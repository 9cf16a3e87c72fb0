//! Records that a move, `erase` or `key_usage` has to know.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{
    Queue,
    driver::{PageRequest, Record, RecordKey, RecordWrite, WriteCondition},
    mover::Mover,
};
use goqueue_memory::MemoryDriver;

use crate::rig::Task;

const HOUR: Duration = Duration::from_secs(3600);

fn memory() -> Queue {
    Queue::new(MemoryDriver::new())
}

/// Returns a backend with a delayed job in each of the queues `mail` and `other`.
async fn with_two_queues() -> Queue {
    let queue = memory();
    for name in ["mail", "other"] {
        let job = queue.enqueue(Task("later".into(), 0));
        job.queue(name).delay(HOUR).await.unwrap();
    }
    queue
}

#[tokio::test(start_paused = true)]
async fn a_move_of_one_queue_names_the_messages_that_stay() {
    let source = with_two_queues().await;
    let target = memory();
    source.send("k", 1).await.unwrap();
    let report = Mover::new(&source, &target)
        .queues(["mail"])
        .run()
        .await
        .unwrap();
    assert_eq!(
        report.not_carried,
        ["unread messages: they only move together with all queues"]
    );

    let report = Mover::new(&source, &target).run().await.unwrap();
    assert_eq!(report.not_carried, [""; 0]);
    assert_eq!(report.records, 2, "the message and its entry");
}

#[tokio::test(start_paused = true)]
async fn a_record_of_an_unknown_kind_is_reported() {
    let source = with_two_queues().await;
    let target = memory();
    assert!(source.key_usage(HOUR).await.unwrap().is_complete);
    let key = RecordKey::new("future", "a");
    let write = RecordWrite::new(key.clone(), WriteCondition::Always, Some(Record::new("{}")));
    source
        .state_store()
        .unwrap()
        .write(vec![write])
        .await
        .unwrap();
    assert!(!source.key_usage(HOUR).await.unwrap().is_complete);

    let report = Mover::new(&source, &target)
        .queues(["mail"])
        .run()
        .await
        .unwrap();
    assert!(
        matches!(&report.not_carried[..], [what] if what.contains("newer release")),
        "{report:?}"
    );
    Mover::new(&source, &target).run().await.unwrap();
    let copied = target.state_store().unwrap().read(vec![key]).await.unwrap();
    assert!(copied[0].is_some());
}

#[tokio::test(start_paused = true)]
async fn the_timer_of_a_wait_keeps_its_time_once_the_jobs_have_moved() {
    let (source, target) = (with_two_queues().await, memory());
    let key = RecordKey::new("waketimer", "a");
    let mut timer = RecordWrite::new(key.clone(), WriteCondition::Always, Some(Record::new("{}")));
    timer.wakes_in = Some(HOUR);
    let store = source.state_store().unwrap();
    store.write(vec![timer]).await.unwrap();
    Mover::new(&source, &target).run().await.unwrap();
    let records = target.state_store().unwrap().scan(PageRequest::first(99));
    let records = records.await.unwrap().items;
    let copy = records.iter().find(|write| write.key == key).unwrap();
    assert!(copy.wakes_in.unwrap() <= HOUR, "{copy:?}");
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Sleeps;

impl goqueue_core::Job for Sleeps {
    const NAME: &'static str = "sleeps";
}

impl goqueue_core::Handler for Sleeps {
    async fn handle(self, cx: goqueue_core::JobContext) -> goqueue_core::JobResult {
        cx.sleep("rest", HOUR).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_carries_the_steps_of_a_job_that_has_changed_its_queue() {
    let (source, target) = (with_two_queues().await, memory());
    let id = source.enqueue(Sleeps).await.unwrap().id();
    let worker = goqueue_core::Worker::builder(&source).only_registered();
    let worker = worker.register::<Sleeps>().build().unwrap();
    worker
        .run_until(tokio::time::sleep(HOUR / 60))
        .await
        .unwrap();
    let moved = source.jobs().ids([id]).move_to_queue("mail").await;
    assert_eq!(moved.unwrap().done, 1);
    let mover = Mover::new(&source, &target).queues(["mail"]);
    mover.run().await.unwrap();
    assert_eq!(target.steps(id).await.unwrap().len(), 1);
}
