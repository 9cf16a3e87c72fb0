//! A handler hears that it should stop, and why.

use goqueue::{StopReason, middleware::TimeoutLayer, testing::TestQueue};
use tokio::time::{Instant, sleep};

use super::*;

/// Waits until it is told to stop, and then takes some time to save its work.
fn saving(test: &TestQueue, saved: &Notes<StopReason>, takes: Duration) -> WorkerBuilder {
    worker(test.queue(), saved, async move |cx, saved| {
        let reason = cx.stopping().await;
        sleep(takes).await;
        saved.add(reason);
        Err("stopped".into())
    })
}

#[tokio::test(start_paused = true)]
async fn a_handler_hears_of_a_shutdown_at_the_signal_and_spends_no_attempt() {
    let test = TestQueue::new();
    let saved = Notes::new();
    let began = Instant::now();
    test.queue().enqueue(Plain).max_attempts(1).await.unwrap();
    let worker = saving(&test, &saved, SECOND).shutdown_grace(8 * SECOND);
    let report = worker
        .build()
        .unwrap()
        .run_until(sleep(SECOND))
        .await
        .unwrap();
    assert_eq!(saved.all(), [StopReason::Shutdown]);
    assert_eq!(
        (report.released, report.failed, began.elapsed().as_secs()),
        (1, 0, 2)
    );
    assert_eq!(test.enqueued::<Plain>().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_does_not_ask_is_left_alone_during_the_grace_period() {
    let test = TestQueue::new();
    let seen = Notes::new();
    test.queue().enqueue(Plain).await.unwrap();
    let worker = worker(test.queue(), &seen, async |cx, seen| {
        sleep(5 * SECOND).await;
        seen.add(cx.is_cancelled());
        Err("a real failure".into())
    });
    let report = worker
        .build()
        .unwrap()
        .run_until(sleep(SECOND))
        .await
        .unwrap();
    assert_eq!((seen.all(), report.failed), (vec![false], 1));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_is_reported_and_stays_a_failure() {
    for is_layer in [false, true] {
        let test = TestQueue::new();
        let saved = Notes::new();
        test.queue().enqueue(Plain).await.unwrap();
        let worker = saving(&test, &saved, SECOND / 10);
        let worker = if is_layer {
            worker.layer(TimeoutLayer::new(SECOND))
        } else {
            worker.timeout(SECOND)
        };
        test.drain_with(worker).await.unwrap();
        assert_eq!(saved.all(), [StopReason::TimedOut]);
        assert!(test.errors()[0].contains("timed out"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_and_a_lost_lease_are_reported() {
    let test = TestQueue::new();
    let saved = Notes::new();
    let id = test.queue().enqueue(Plain).await.unwrap().id();
    start(saving(&test, &saved, SECOND / 10));
    sleep(SECOND).await;
    // The lease expires, and the job is delivered again.
    test.advance(HOUR);
    sleep(MINUTE).await;
    test.queue().job("default", id).cancel().await.unwrap();
    sleep(3 * SECOND).await;
    assert_eq!(saved.all(), [StopReason::LeaseLost, StopReason::Cancelled]);
}

#[tokio::test(start_paused = true)]
async fn a_thread_that_hangs_beyond_its_timeout_fails_liveness() {
    // A paused clock does not jump by itself while a blocking thread runs.
    let pass = async |seconds: u32| {
        for _ in 0..seconds * 100 {
            tokio::time::advance(SECOND / 100).await;
        }
    };
    let test = TestQueue::new();
    let seen = Notes::new();
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let closed = Arc::clone(&gate).lock_owned().await;
    test.queue().enqueue(Plain).max_attempts(1).await.unwrap();
    let worker = worker(test.queue(), &seen, move |cx, seen| async move {
        let of_thread = cx.clone();
        cx.blocking(move || {
            drop(gate.blocking_lock());
            seen.add(of_thread.stop_reason());
        })
        .await;
        Ok(())
    });
    let handle = start(worker.timeout(5 * SECOND).lease(10 * SECOND));
    pass(24).await;
    assert!(handle.is_live());
    pass(2).await;
    assert!(!handle.is_live());
    drop(closed);
    sleep(SECOND).await;
    assert!(handle.is_live());
    assert_eq!(seen.all(), [Some(StopReason::TimedOut)]);
}
