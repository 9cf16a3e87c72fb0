//! What a worker costs while it has no jobs, or no state store. On a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use goqueue_core::{Queue, batch::BatchState, limit::Limit};
use goqueue_memory::MemoryDriver;

use crate::{
    meter::Meter,
    rig::{Rig, Task, every, pass},
    warnings::Warnings,
    wrap::{FaultyDriver, Op},
};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn an_idle_worker_makes_one_read_per_poll() {
    let (rig, meter) = Meter::rig();
    // Its timer is not due for days.
    let batch = rig.queue.batch("b").enqueue_all([Task("member".into(), 0)]);
    batch.await.unwrap();
    rig.start(|w| (1..20).fold(w.queue("default", 1), |w, n| w.queue(format!("q{n}"), 1)));
    pass(30).await;
    meter.take();
    pass(480).await;
    let counts = meter.take();
    // A list each minute for the timers of transactions, and the clock every two.
    assert!(
        counts.reads <= 481 && counts.queries <= 8 + 4 && counts.writes == 0,
        "{counts:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_asked_for_when_it_is_due_or_has_changed() {
    let (rig, meter) = Meter::rig();
    let rig = rig.at_full_hour().await;
    rig.start(|w| every(3600, "hourly", w));
    pass(30).await;
    meter.take();
    pass(120).await;
    let counts = meter.take();
    assert!(counts.reads + counts.queries <= 120 + 9, "{counts:?}");
    for runs in 1..=5 {
        rig.process().queue.run_schedule("hourly").await.unwrap();
        pass(6).await;
        assert_eq!(rig.runs("hourly"), runs);
        pass(20 + runs as u64).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dispute_of_a_schedule_wakes_the_worker_that_has_to_answer_it() {
    // The former worker disputes the new rule at its own polls, so their distance from those of the
    // new worker decides whether polls alone would answer in time.
    for distance in [5, 20, 35] {
        let rig = Rig::new().at_full_hour().await;
        rig.process().start(|w| every(3600, "report", w));
        pass(distance).await;
        rig.process().start(|w| every(7200, "report", w));

        for _ in 0..60 {
            pass(5).await;
            let stored = rig.queue.schedules().await.unwrap().remove(0).schedule;
            assert!(stored.to_string().contains("2h"), "{stored}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_another_process_sets_fires_in_time() {
    let rig = Rig::new();
    rig.start(|w| w);
    let producer = rig.process().queue;
    for pause in [17, 1, 0, 23] {
        pass(pause).await;
        let unserved = producer.enqueue(Task("member".into(), 0)).queue("other");
        let batch = producer.batch("b").deadline(Duration::from_secs(3));
        let batch = batch.enqueue_all([unserved]).await.unwrap();
        pass(9).await;
        assert_eq!(batch.status().await.unwrap().state, BatchState::Expired);
    }
}

#[tokio::test(start_paused = true)]
async fn the_poll_reads_the_limits_of_running_jobs() {
    let (rig, meter) = Meter::rig();
    for (name, queues) in [("one", &["default"][..]), ("two", &["default", "other"])] {
        let limit = Limit::new(queues.iter().copied()).concurrency(5);
        rig.queue.set_limit(name, limit).await.unwrap();
    }
    rig.queue.enqueue(Task("long".into(), 999)).await.unwrap();
    rig.start(|w| w.concurrency(1));
    pass(10).await;
    meter.take();
    pass(60).await;
    let counts = meter.take();
    assert_eq!(rig.started(), ["long"]);
    assert!((1..=61).contains(&counts.reads), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn cancelled_jobs_that_have_ended_are_not_read_for_long() {
    let (rig, meter) = Meter::rig();
    let jobs = (0..300).map(|_| Task("job".into(), 9_999));
    let jobs = rig.queue.enqueue_all(jobs).await.unwrap();
    rig.start(|w| w.concurrency(300));
    pass(10).await;
    let cancel = async |id| rig.queue.job("default", id).cancel().await.unwrap();
    join_all(jobs.iter().map(|job| cancel(job.id()))).await;
    pass(40).await;
    meter.take();
    pass(60).await;
    // Only the alarm, if that is set.
    let counts = meter.take();
    assert!(counts.bytes_read <= 2 * counts.reads, "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_not_cycled_while_the_state_store_is_away() {
    for hangs in [false, true] {
        let (warnings, _guard) = Warnings::collect();
        let mut rig = Rig::new();
        let store = FaultyDriver::new(Arc::new(MemoryDriver::new()));
        let line = store.faults();
        let set_away = |is_away: bool| {
            for op in [Op::State, Op::StateWrite] {
                match hangs {
                    true => line.slow(op, HOUR * u32::from(is_away)),
                    false => line.fail(op, usize::MAX * usize::from(is_away)),
                }
            }
        };
        rig.queue = Queue::with_state(&rig.queue, Arc::new(store));
        rig.faults.slow(Op::Claim, Duration::from_millis(10));
        let worker = rig.start(|w| w);
        pass(2).await;
        set_away(true);
        let tracked = (0..500).map(|_| Task("tracked".into(), 0));
        rig.queue.enqueue_all(tracked).tracked(HOUR).await.unwrap();
        let plain = (0..100).map(|_| Task("plain".into(), 0));
        rig.queue.enqueue_all(plain).await.unwrap();
        pass(if hangs { 25 } else { 3 }).await;
        assert_eq!((rig.runs("tracked"), rig.runs("plain")), (0, 100));
        pass(if hangs { 34 } else { 56 }).await;
        let (claims, released) = (rig.faults.calls(Op::Claim), worker.stats().released);
        assert!(claims <= 150 && released <= 4 * 500, "{claims} {released}");
        assert_eq!(warnings.0.lock().len(), 1, "{:?}", warnings.0);
        set_away(false);
        pass(45).await;
        assert_eq!(rig.runs("tracked"), 500);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reservation_that_outlasts_its_lease_names_the_setting() {
    let (warnings, _guard) = Warnings::collect();
    let rig = Rig::new();
    rig.faults.slow(Op::Claim, Duration::from_secs(3));
    rig.queue.enqueue(Task("job".into(), 0)).await.unwrap();
    rig.start(|w| w.lease(Duration::from_secs(2)));
    pass(4).await;
    let warnings = warnings.0.lock();
    let names_setting = |text: &String| text.contains("raise `worker.lease`");
    assert!(warnings.iter().any(names_setting), "{warnings:?}");
    assert_eq!(rig.runs("job"), 0);
}
