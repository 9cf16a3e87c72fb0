//! The records of accepted jobs, in moves, key rotations and long pauses.

use goqueue_core::{JobOutcome, JobStatus, Queue, codec::Keys, driver::PageRequest, mover::Mover};
use goqueue_memory::MemoryDriver;

use super::{
    HANG, HOUR, Rig,
    callbacks::post,
    long::{BEAT, pass},
};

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
    // The target has checked a callback before, so it has a key of its own.
    assert_eq!(post(&target, &url, BEAT).await, 404);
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

#[tokio::test]
async fn the_result_of_a_job_on_heartbeats_counts_after_a_long_pause() {
    let mut rig = Rig::new().await;
    let endpoint = rig.endpoint().callback_timeout(HANG);
    let worker = rig.start(endpoint.clone());
    let id = rig.enqueue(1).await;
    let url = rig.park(1).await;
    for _ in 0..4 {
        pass(HANG / 2).await;
        assert_eq!(post(&rig.queue, &url, BEAT).await, 202);
    }
    rig.queue.pause("default").await.unwrap();
    // A worker would only poll during the pause, which takes long even on a paused clock.
    worker.shutdown();
    worker.ended().await;
    assert_eq!(post(&rig.queue, &url, r#"{"output": 7}"#).await, 202);
    pass(HOUR * 25).await;
    rig.queue.resume("default").await.unwrap();
    rig.start(endpoint);
    assert_eq!(rig.real_run().await, (JobOutcome::Succeeded, String::new()));
    assert_eq!(rig.output(id).await, "7");

    // The job has taken the result, so the store keeps it for only one more day.
    let records = rig
        .queue
        .state_store()
        .unwrap()
        .scan(PageRequest::first(1_000));
    let records = records.await.unwrap().items;
    let result = records.iter().find(|write| write.key.kind == "signal");
    assert!(result.unwrap().expires_in.unwrap() <= HOUR * 24);
}
