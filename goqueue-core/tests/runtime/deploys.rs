//! Schedules while workers start and stop.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{Config, Queue};

use crate::{
    rig::{Rig, every, pass},
    wrap::{FaultyDriver, Op},
};

async fn rule(rig: &Rig) -> String {
    rig.queue.schedules().await.unwrap()[0].schedule.to_string()
}

#[tokio::test(start_paused = true)]
async fn the_rule_is_that_of_a_living_worker() {
    let rig = Rig::new().at_full_hour().await;
    for _ in 0..2 {
        rig.start(|w| every(20, "tick", w));
        pass(3).await;
    }
    let restarted = rig.start(|w| every(3_600, "tick", w));
    for _ in 0..100 {
        pass(3).await;
        assert_eq!(rule(&rig).await, "every 1h", "the rules do not alternate");
    }
    restarted.abort();
    pass(60).await;
    assert_eq!(rule(&rig).await, "every 20s");
    let before = rig.runs("tick");
    pass(101).await;
    assert!(rig.runs("tick") >= before + 5);
    assert_eq!(rig.repeated(), 0);
}

#[tokio::test(start_paused = true)]
async fn resuming_a_schedule_that_is_not_paused_skips_no_time() {
    let rig = Rig::new().at_full_hour().await;
    let worker = rig.start(|w| every(60, "tick", w));
    pass(1).await;
    worker.abort();
    pass(90).await;
    let due = rig.queue.schedules().await.unwrap()[0].next;
    rig.queue.resume_schedule("tick").await.unwrap();
    assert_eq!(rig.queue.schedules().await.unwrap()[0].next, due);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_worker_stops_catching_up_when_another_has_taken_over() {
    let mut rig = Rig::new().at_full_hour().await;
    let backend = Arc::clone(rig.queue.driver());
    let mut start = |push_millis| {
        let driver = FaultyDriver::new(Arc::clone(&backend));
        let faults = driver.faults();
        faults.slow(Op::Push, Duration::from_millis(push_millis));
        let mut config = Config::default();
        config.enqueue_timeout = Duration::from_secs(60);
        rig.queue = Queue::new(driver).with_config(config);
        (rig.start(|w| every(1, "tick", w)), faults)
    };
    let (first, _) = start(0);
    pass(1).await;
    first.abort();
    pass(30).await;
    let (_, stalled) = start(11_000);
    pass(1).await;
    stalled.slow(Op::Push, Duration::ZERO);
    let (_, other) = start(200);
    pass(13).await;
    assert_eq!(stalled.calls(Op::Push), 1);
    assert!(other.calls(Op::Push) > 10);
}
