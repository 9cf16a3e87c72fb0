//! Schedules with a start and an end.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use goqueue_core::{
    Job, JobContext, JobResult, Schedule,
    schedule::{CatchUp, Overlap},
};
use goqueue_memory::testing::TestQueue;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::meddling::records;

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
struct Tick(Option<SystemTime>);

impl Job for Tick {
    const NAME: &'static str = "tick";
}

/// Returns the next full hour that is at least an hour away.
fn next_hour(test: &TestQueue) -> SystemTime {
    let now = test.now().duration_since(UNIX_EPOCH).unwrap();
    UNIX_EPOCH + HOUR * (now.as_secs() / 3600 + 2) as u32
}

/// Lets time pass with a worker that may declare a schedule. Returns the payloads of its runs.
async fn run(test: &TestQueue, rule: Option<&Schedule>, time: Duration) -> Vec<Option<SystemTime>> {
    let times = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&times);
    let handle = async move |Tick(time), _: JobContext| -> JobResult {
        own.lock().push(time);
        Ok(())
    };

    let mut worker = test.worker().only_registered().handle(handle);
    if let Some(rule) = rule {
        worker = worker.schedule("declared", rule.clone(), |slot| Tick(Some(slot.time())));
    }
    test.run_for_with(time, worker).await.unwrap();
    times.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn both_bounds_are_inclusive_and_an_interval_counts_from_the_start() {
    let offset = Duration::from_secs(7);
    for (rule, offset) in [
        (Schedule::every(HOUR), offset),
        (Schedule::every(HOUR).jitter(HOUR / 2), offset),
        (Schedule::cron("0 * * * *"), Duration::ZERO),
    ] {
        let test = TestQueue::new();
        let first = next_hour(&test) + offset;
        let rule = rule.until(first + HOUR * 2).starting(first);

        let times = run(&test, Some(&rule), HOUR * 9).await;
        assert_eq!(times, [0, 1, 2].map(|hours| Some(first + HOUR * hours)));

        let info = test.queue().schedule("declared").await.unwrap().unwrap();
        assert_eq!((info.next, info.schedule.start()), (None, Some(first)));
    }
}

#[tokio::test(start_paused = true)]
async fn catching_up_ends_with_the_last_time() {
    let test = TestQueue::new();
    let first = next_hour(&test);
    let rule = Schedule::every(HOUR).starting(first).until(first + HOUR);
    let rule = rule.catch_up(CatchUp::All(50)).overlap(Overlap::Allow);
    run(&test, Some(&rule), Duration::ZERO).await;

    test.advance(HOUR * 30);
    let mut times = run(&test, Some(&rule), HOUR).await;
    times.sort();
    assert_eq!(times, [Some(first), Some(first + HOUR)]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_starts_now_runs_now_and_once() {
    let test = TestQueue::new();
    let set = async |rule| {
        test.advance(Duration::from_secs(1));
        let queue = test.queue();
        queue.set_schedule("set", rule, Tick(None)).await.unwrap();
        run(&test, None, Duration::from_secs(15)).await.len()
    };

    let rule = Schedule::every(HOUR).starting(test.now());
    assert_eq!(set(rule.clone()).await, 1);
    assert_eq!(set(rule.clone()).await, 0);
    assert_eq!(set(rule.until(test.now() + HOUR)).await, 0);
    assert_eq!(set(Schedule::every(HOUR).starting(test.now())).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_declared_schedule_that_starts_now_does_not_run_for_each_new_worker() {
    let test = TestQueue::new();
    for expected in [1, 0, 0] {
        let now = test.now().duration_since(UNIX_EPOCH).unwrap();
        let rule = Schedule::every(HOUR).starting(UNIX_EPOCH + Duration::from_secs(now.as_secs()));
        assert_eq!(run(&test, Some(&rule), HOUR / 10).await.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_time_that_was_about_to_run_does_not_run_after_a_new_end() {
    let test = TestQueue::new();
    let (queue, first) = (test.queue(), next_hour(&test));
    let rule = Schedule::every(HOUR).starting(first);
    let set = |rule| queue.set_schedule("set", rule, Tick(None));
    set(rule.clone()).await.unwrap();

    test.advance(first.duration_since(test.now()).unwrap() + HOUR + Duration::from_secs(2));
    set(rule.until(first + HOUR / 2)).await.unwrap();
    assert_eq!(run(&test, None, HOUR * 3).await, []);
}

#[tokio::test(start_paused = true)]
async fn invalid_bounds_store_nothing_and_valid_ones_enclose_the_stored_rule() {
    let test = TestQueue::new();
    let (queue, first) = (test.queue(), next_hour(&test));
    let hourly = Schedule::every(HOUR).starting(first);

    for (end, text) in [
        (first - HOUR, "not before"),
        (first + HOUR * u32::MAX, "9999"),
    ] {
        let rule = hourly.clone().until(end);
        let error = queue.set_schedule("set", rule.clone(), Tick(None)).await;
        assert!(error.unwrap_err().to_string().contains(text));

        let worker = test.worker().schedule("declared", rule, |_| Tick(None));
        let worker = worker.handle(async |_: Tick, _| JobResult::Ok(()));
        assert!(worker.build().unwrap_err().to_string().contains(text));
    }
    assert_eq!(queue.schedules().await.unwrap(), []);

    queue.set_schedule("set", hourly, Tick(None)).await.unwrap();
    let stored = records(queue, "setschedule").await.remove(0).record;
    let stored: Value = serde_json::from_slice(&stored.unwrap().value).unwrap();
    assert_eq!(stored["schedule"]["between"]["rule"]["every"], 3_600_000);
    assert_eq!(stored["schedule"].get("every"), None);
}
