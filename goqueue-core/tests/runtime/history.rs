//! Workers record their runs.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{
    Envelope, RetryPolicy, WorkerHandle,
    driver::{Record, RecordKey, RecordWrite, WriteCondition},
    history::{Period, Runs},
};

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3_600);

fn task(seconds: u64) -> Task {
    Task(String::new(), seconds)
}

async fn stop(worker: WorkerHandle) {
    worker.shutdown();
    worker.ended().await;
}

/// Runs one job on a worker that ends before its first regular report.
async fn run_one(rig: &Rig) {
    rig.queue.enqueue(task(0)).await.unwrap();
    let worker = rig.start(|worker| worker);
    pass(1).await;
    stop(worker).await;
}

/// Returns the number of runs in each period.
async fn finished(rig: &Rig) -> Vec<u64> {
    let mut counts = Vec::new();
    for period in Period::ALL {
        counts.push(rig.queue.history(*period).await.unwrap().total.finished());
    }
    counts
}

async fn current_key(rig: &Rig, period: Period) -> RecordKey {
    let point = rig.queue.history(period).await.unwrap().points.pop();
    RecordKey::new("history", format!("{period}:{}", point.unwrap().at))
}

#[tokio::test(start_paused = true)]
async fn runs_are_counted_by_minute_queue_and_name() {
    let rig = Rig::new().at_full_hour().await;
    let (queue, second) = (&rig.queue, Duration::from_secs(1));
    rig.start(|worker| worker.queue("default", 1).queue("mail", 1));
    queue.enqueue(task(2)).await.unwrap();
    pass(60).await;
    let failing = queue.enqueue(task(9)).queue("mail").timeout(second);
    failing
        .retry(RetryPolicy::exponential(second))
        .max_attempts(3)
        .await
        .unwrap();
    let mut broken = queue.enqueue(task(0)).into_new_job().unwrap();
    broken.body = "broken".into();
    queue.driver().push(vec![broken]).await.unwrap();
    pass(40).await;

    let counts = |runs: Runs| [runs.succeeded, runs.retried, runs.dead];
    let hour = || queue.history(Period::Hour);
    let all = hour().await.unwrap();
    let last = all.points[57..].iter().map(|point| counts(point.runs));
    assert_eq!(Vec::from_iter(last), [[0, 0, 0], [1, 0, 0], [0, 2, 2]]);
    let names = all.jobs.iter().map(|job| job.name.as_deref());
    assert_eq!(Vec::from_iter(names), [Some("task"), None, Some("task")]);
    assert_eq!(counts(hour().queue("mail").await.unwrap().total), [0, 2, 1]);
    let one = hour().queue("default").name("task").await.unwrap().total;
    assert_eq!(
        (one.finished(), one.duration.unwrap().p50.as_secs()),
        (1, 2)
    );
    assert!(hour().queue("no name").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_delay_of_a_job_is_no_waiting_time() {
    let rig = Rig::new();
    let delayed = rig.queue.enqueue(task(0)).delay(HOUR * 5);
    let mut job = delayed.into_new_job().unwrap();
    // Enqueued seven and a half hours ago.
    let mut envelope = Envelope::decode(&job.body).unwrap();
    envelope.enqueued_at -= 27_000_000;
    (job.body, job.delay) = (envelope.encode(), Duration::ZERO);
    rig.queue.driver().push(vec![job]).await.unwrap();
    run_one(&rig).await;
    let wait = rig.queue.history(Period::Hour).await.unwrap().total.wait;
    assert!(
        (HOUR * 2..HOUR * 3).contains(&wait.unwrap().max),
        "{wait:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_time_as_a_dead_letter_is_no_waiting_time() {
    let rig = Rig::new();
    let enqueued_minutes_ago = |minutes: u64| {
        let failing = rig.queue.enqueue(task(9)).timeout(Duration::from_secs(1));
        let mut job = failing.max_attempts(1).into_new_job().unwrap();
        let mut envelope = Envelope::decode(&job.body).unwrap();
        envelope.enqueued_at -= minutes * 60_000;
        job.body = envelope.encode();
        rig.queue.driver().push(vec![job])
    };
    let worker = rig.start(|worker| worker);
    enqueued_minutes_ago(7).await.unwrap();
    // The first run leaves the history of the last hour.
    pass(2 * 3_600).await;

    assert_eq!(rig.queue.jobs().retry().await.unwrap().done, 1);
    enqueued_minutes_ago(2).await.unwrap();
    pass(10).await;
    stop(worker).await;

    let runs = rig.queue.history(Period::Hour).await.unwrap().total;
    assert_eq!(runs.dead, 2);
    let longest = runs.wait.unwrap().max.as_secs();
    assert!((100..180).contains(&longest), "{longest}");
}

#[tokio::test(start_paused = true)]
async fn the_history_outlives_workers_and_expires() {
    let rig = Rig::new();
    run_one(&rig).await;
    run_one(&rig).await;
    assert_eq!(finished(&rig).await, [2, 2, 2]);
    let key = current_key(&rig, Period::Month).await;
    for (hours, expected) in [(1, [0, 2, 2]), (28 * 24, [0, 0, 2]), (48, [0, 0, 0])] {
        pass(hours * 3_600).await;
        assert_eq!(finished(&rig).await, expected);
    }
    let store = rig.queue.state_store().unwrap();
    assert_eq!(store.read(vec![key]).await.unwrap(), [None]);
}

#[tokio::test(start_paused = true)]
async fn competing_reports_and_lost_replies_count_each_run_once() {
    let rig = Rig::slow(20);
    rig.queue
        .enqueue_all((0..120).map(|_| task(3)))
        .await
        .unwrap();
    for _ in 0..8 {
        rig.start(|worker| worker.concurrency(1));
    }
    rig.faults.lose(Op::StateWrite, 20);
    pass(30).await;
    rig.faults.fail(Op::StateWrite, 20);
    pass(120).await;
    assert_eq!(finished(&rig).await, [120; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_store_does_not_hold_up_the_shutdown() {
    for (recovers, expected) in [(true, 1), (false, 0)] {
        let rig = Rig::new();
        rig.queue.enqueue(task(0)).await.unwrap();
        rig.faults.slow(Op::StateWrite, HOUR);
        let worker = rig.start(|worker| worker);
        pass(10).await;
        if recovers {
            rig.faults.slow(Op::StateWrite, Duration::ZERO);
        }
        tokio::time::timeout(Duration::from_secs(7), stop(worker))
            .await
            .unwrap();
        assert_eq!(finished(&rig).await, [expected; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_is_replaced_and_a_newer_one_is_kept() {
    let rig = Rig::new().at_full_hour().await;
    let odd =
        r#"{"queues":{"default":{"task":{"dead":4,"wait":{"min":99,"max":1,"counts":[1,2]}}}}}"#;
    for (period, value) in Period::ALL.iter().zip(["damaged", r#"{"v":9}"#, odd]) {
        let key = current_key(&rig, *period).await;
        let write = RecordWrite::new(key, WriteCondition::Always, Some(Record::new(value)));
        rig.queue
            .state_store()
            .unwrap()
            .write(vec![write])
            .await
            .unwrap();
    }
    assert_eq!(finished(&rig).await, [0, 0, 4]);
    run_one(&rig).await;
    assert_eq!(finished(&rig).await, [1, 0, 5]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_without_runs_or_if_it_is_turned_off() {
    let rig = Rig::new();
    rig.queue.enqueue(task(0)).await.unwrap();
    for is_recorded in [false, true] {
        let worker = rig.start(|worker| worker.history(is_recorded));
        pass(1).await;
        stop(worker).await;
    }
    assert_eq!((rig.runs(""), rig.faults.calls(Op::StateWrite)), (1, 0));
}
