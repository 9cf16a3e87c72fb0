//! Records that a move, `erase` or `key_usage` has to know.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{
    Queue,
    driver::{Record, RecordKey, RecordWrite, WriteCondition},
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
