//! A payload that no worker can read waits for a bounded time, and then dies with its cause.

use goqueue::{dead_letter::DeadReason, prelude::*, testing::TestQueue};
use tokio::time::{Instant, sleep};

use super::{
    Backend, HOUR, Running, SECOND, stats,
    versions::{Act, Build, Plain, Runs},
};

fn worker(queue: &Queue) -> goqueue::WorkerBuilder {
    Build::of::<Plain>().worker(queue, &Runs::default(), Act::Succeed)
}

async fn enqueue_unreadable(queue: &Queue) {
    let job = queue.enqueue_raw("receipt", "{}").queue("mail");
    job.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn it_is_reported_while_it_waits_and_spends_no_attempt() {
    let queue = Backend::Memory.connect().await;
    enqueue_unreadable(&queue).await;
    let began = Instant::now();
    let running = Running::start(worker(&queue).unknown_job_timeout(HOUR / 6));

    sleep(SECOND * 120).await;
    let unreadable = queue.fleet().await.unwrap().unreadable;
    assert!(unreadable["receipt"].contains("missing field `order`"));

    while stats(&queue, "mail").await.dead == 0 {
        sleep(SECOND).await;
    }
    assert_eq!(began.elapsed().as_secs() / 60, 10);
    assert_eq!(running.handle.stats().failed(), 1);
    running.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_and_a_test_queue_report_it_at_once() {
    let queue = Backend::Memory.connect().await;
    enqueue_unreadable(&queue).await;
    let report = worker(&queue).build().unwrap().drain().await.unwrap();
    assert_eq!((report.failed, report.released), (1, 0));

    let test = TestQueue::new();
    enqueue_unreadable(test.queue()).await;
    test.drain_with(worker(test.queue())).await.unwrap();
    assert_eq!(test.dead_letters()[0].reason, DeadReason::Undecodable);
}
