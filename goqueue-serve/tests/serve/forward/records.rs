//! The records of accepted jobs, in moves, key rotations and long pauses.

use goqueue_core::{JobOutcome, JobStatus, Queue, codec::Keys, mover::Mover};
use goqueue_memory::MemoryDriver;

use super::{HANG, HOUR, Rig, callbacks::post, long::BEAT};

#[tokio::test]
async fn a_key_that_only_the_progress_of_a_heartbeat_uses_is_in_use() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(1).await;
    let url = rig.park(1).await;
    let encrypted = rig.queue.with_codec(Keys::new("old", [1; 32]));
    let progress = r#"{"progress": {"text": "page 1"}}"#;
    assert_eq!(post(&encrypted, &url, progress).await, 202);
    let usage = encrypted.key_usage(HANG).await.unwrap();
    assert!(usage.is_complete);
    assert_eq!(
        Vec::from_iter(usage.labels.values().map(|uses| uses.values)),
        [1]
    );
}

#[tokio::test]
async fn a_job_on_heartbeats_survives_the_move_of_its_queue() {
    let mut rig = Rig::new().await;
    let endpoint = rig.endpoint().callback_timeout(HOUR);
    let worker = rig.start(endpoint.clone());
    let id = rig.enqueue(1).await;
    let url = rig.park(1).await;
    worker.shutdown();
    worker.ended().await;
    assert_eq!(post(&rig.queue, &url, BEAT).await, 202);
    rig.queue
        .enqueue_raw("stays", "1")
        .queue("other")
        .await
        .unwrap();

    let target = Queue::new(MemoryDriver::new());
    let report = Mover::new(&rig.queue, &target)
        .queues(["default"])
        .run()
        .await;
    assert_eq!(report.unwrap().jobs, 1);
    rig.queue = target;
    let status = rig.queue.job("default", id).status().await.unwrap();
    assert_eq!(status, JobStatus::Running(None));
    rig.start(endpoint);
    assert_eq!(post(&rig.queue, &url, "{}").await, 202);
    assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
}
