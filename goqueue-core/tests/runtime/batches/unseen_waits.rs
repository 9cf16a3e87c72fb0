//! Deadlines and retention when the head lacks a wait, or the backend cannot look jobs up.

use goqueue_core::{
    BatchState::*,
    Error, JobError,
    driver::{PageRequest, QueueShare, ReserveRequest, Settlement, Verdict},
};
use tokio::time::sleep;

use super::{
    intercepting::{Call, slowed},
    old_records::workflow,
    *,
};
use crate::{
    meddling::set,
    wrap::{Faults, Op},
};

async fn drain_blind_after(app: &App, time: Duration) {
    app.test.advance(time);
    app.test.drain_with(app.worker(&app.blind())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_no_worker_has_noted_stops_the_deadline_unless_the_job_was_only_passed_on() {
    let release = |minutes: u32| Verdict::Release {
        delay: minutes * MINUTE,
    };
    let retry = Verdict::Retry {
        delay: 50 * MINUTE,
        error: "broken".into(),
    };
    for (verdict, state) in [
        (retry, Running),
        (release(120), Running),
        (release(50), Expired),
    ] {
        let app = App::succeeding();
        let batch = app.queue.batch("b").deadline(10 * MINUTE);
        let batch = batch.enqueue_all([tag("a")]).await.unwrap();
        let (driver, name) = (app.queue.driver(), QueueName::new("default").unwrap());
        let request = ReserveRequest::new(vec![QueueShare::new(name, 1)], 1, MINUTE);
        let lease = driver.reserve(request).await.unwrap().remove(0).lease;
        let settlement = Settlement { lease, verdict };
        driver.settle(vec![settlement]).await.unwrap();
        for _ in 0..4 {
            app.drain_after(10 * MINUTE).await;
        }
        assert_eq!(counts(batch.status().await), (state, [0, 0, 0, 1]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_although_the_store_does_not_take_the_note_of_it() {
    let app = App::new(|_, _| async { Err(JobError::snooze(DAY)) });
    let batch = app.queue.batch("b").deadline(10 * MINUTE);
    let batch = batch.enqueue_all([tag("a")]).await.unwrap();
    let (queue, faults) = app.faulty();
    faults.fail(Op::StateWrite, usize::MAX);
    tokio::spawn(app.worker(&queue).build().unwrap().run());
    sleep(MINUTE).await;
    faults.cut().await;
    for _ in 0..4 {
        app.drain_after(10 * MINUTE).await;
    }
    assert_eq!(counts(batch.status().await), (Running, [0, 0, 0, 1]));
    assert_eq!(app.notes(), "a");
}

#[tokio::test(start_paused = true)]
async fn an_ordering_key_that_blocks_nothing_does_not_stop_the_deadline() {
    let app = App::succeeding();
    let member = app.queue.enqueue(tag("a")).queue("idle").ordering_key("k");
    let batch = app.queue.batch("b").deadline(10 * MINUTE);
    let batch = batch.enqueue_all([member]).await.unwrap();
    app.drain_after(20 * MINUTE).await;
    assert_eq!(counts(batch.status().await), (Expired, [0, 0, 0, 1]));
}

#[tokio::test(start_paused = true)]
async fn without_lookups_only_its_stored_delay_keeps_an_old_workflow_from_expiring() {
    for (is_lost, state) in [(false, Running), (true, Expired)] {
        let app = App::succeeding();
        let flow = workflow(&app, "q-", "running", 30 * DAY).await;
        if is_lost {
            set(&app.queue, "batchjob", format!("{}/3", flow.id()), None).await;
        }
        drain_blind_after(&app, 20 * DAY).await;
        assert_eq!(flow.status().await.unwrap().state, state);
    }
}

#[tokio::test(start_paused = true)]
async fn without_lookups_a_pause_stops_the_deadline_of_a_workflow() {
    let app = App::succeeding();
    app.queue.pause("default").await.unwrap();
    let mut flow = app.queue.workflow("w").deadline(10 * MINUTE);
    flow.add("a", tag("a"));
    let flow = flow.enqueue().await.unwrap();
    for _ in 0..4 {
        drain_blind_after(&app, 10 * MINUTE).await;
    }
    assert_eq!(counts(flow.status().await), (Running, [0, 0, 0, 1]));
}

#[tokio::test(start_paused = true)]
async fn without_lookups_a_cancelled_batch_is_kept_for_two_weeks() {
    let app = App::succeeding();
    let batch = app.blind().batch("b").keep(MINUTE).enqueue_all([tag("a")]);
    let batch = batch.await.unwrap();
    assert!(batch.cancel().await.unwrap());
    drain_blind_after(&app, Duration::ZERO).await;
    drain_blind_after(&app, 13 * DAY).await;
    assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 1, 0]));
    drain_blind_after(&app, 2 * DAY).await;
    let status = batch.status().await;
    assert!(matches!(status, Err(Error::UnknownBatch { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_expire_while_it_is_being_cancelled() {
    let app = App::succeeding();
    let member = app.queue.enqueue(tag("a")).queue("idle");
    let batch = app.blind().batch("b").deadline(MINUTE).on_end(tag("end"));
    let batch = batch.enqueue_all([member]).await.unwrap();
    app.test.advance(2 * MINUTE);
    assert!(batch.cancel().await.unwrap());
    drain_blind_after(&app, SECOND).await;
    assert_eq!(counts(batch.status().await), (Running, [0, 0, 0, 1]));
    drain_blind_after(&app, 10 * SECOND).await;
    assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 1, 0]));
    assert_eq!(app.notes(), "end");
}

#[tokio::test(start_paused = true)]
async fn waiting_or_watching_ends_a_cancelled_batch_without_a_worker() {
    for watches in [false, true] {
        let app = App::succeeding();
        let batch = app.blind().batch("b").enqueue_all([tag("a")]);
        let batch = batch.await.unwrap();
        // The creator checks its batch once more in the background, which would end it too.
        sleep(SECOND).await;
        assert!(batch.cancel().await.unwrap());
        assert_eq!(batch.status().await.unwrap().state, Running);
        app.test.advance(MINUTE);
        if watches {
            batch.watch().next().await.unwrap().unwrap();
        } else {
            batch.wait(MINUTE).await.unwrap();
        }
        assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 1, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn without_lookups_a_packed_batch_is_watched_for_two_weeks() {
    let app = App::succeeding();
    let start = app.queue.batch("b").into_job([tag("a")]).unwrap();
    let batch = app.blind().batch_by_id(start.id());
    app.test.advance(13 * DAY);
    assert!(batch.watch().next().await.unwrap().unwrap().is_incomplete);
    app.test.advance(2 * DAY);
    let first = batch.watch().next().await.unwrap();
    assert!(matches!(first, Err(Error::UnknownBatch { .. })));
}

/// Lets a worker fire the timers that are due, whose reads take so long that it cannot search a
/// large batch at once.
async fn search_slowly(app: &App) {
    let (queue, faults) = app.faulty();
    faults.slow(Op::State, SECOND);
    tokio::spawn(app.worker(&queue).build().unwrap().run());
    sleep(10 * MINUTE).await;
    faults.cut().await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_expires_although_the_search_for_its_waits_takes_several_timers() {
    let app = App::succeeding();
    let members = (0..1_200).map(|_| app.queue.enqueue(tag("a")).queue("idle"));
    let batch = app.queue.batch("b").deadline(MINUTE).enqueue_all(members);
    let batch = batch.await.unwrap();
    app.test.advance(2 * MINUTE);
    search_slowly(&app).await;
    assert_eq!(batch.status().await.unwrap().state, Expired);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_batch_is_kept_for_a_job_that_the_first_search_does_not_reach() {
    let app = App::succeeding();
    let member = || app.queue.enqueue(tag("a")).queue("idle");
    let batch = app.queue.batch("b").keep(MINUTE);
    let batch = batch
        .enqueue_all((0..1_500).map(|_| member()))
        .await
        .unwrap();
    let all = app.queue.jobs().page(PageRequest::first(1_500)).await;
    let last = app.queue.job("idle", all.unwrap().items[1_499].id());
    let last = last.info().await.unwrap().unwrap();
    assert!(batch.cancel().await.unwrap());
    app.drain_after(10 * SECOND).await;
    let mut copy = member().into_new_job().unwrap();
    (copy.id, copy.body) = (last.id, last.body);
    app.queue.driver().push(vec![copy]).await.unwrap();
    app.test.advance(DAY);
    search_slowly(&app).await;
    assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 1_500, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_expire_while_the_search_for_a_job_that_blocks_it_is_cut() {
    for (listing, state) in [(Duration::ZERO, Expired), (3 * SECOND, Running)] {
        let app = App::succeeding();
        let member = app.queue.enqueue(tag("a")).queue("idle").ordering_key("k");
        let batch = app.queue.batch("b").deadline(10 * MINUTE);
        let batch = batch.enqueue_all([member]).await.unwrap();
        app.test.advance(20 * MINUTE);
        app.drain_on(&slowed(&app.queue, Call::Peek, listing)).await;
        assert_eq!(batch.status().await.unwrap().state, state);
    }
}

async fn dies_once(name: String, cx: JobContext) -> JobResult {
    match &*name {
        "split" => drop(cx.batch()?.enqueue(tag("a")).await?),
        "a" if cx.state::<App>()?.count("a") == 1 => return Err(JobError::permanent("once")),
        _ => {}
    }
    Ok(())
}

async fn retry_blind(app: &App) {
    let (blind, name) = (app.blind(), QueueName::new("default").unwrap());
    let requeued = blind.inspect().unwrap().requeue_dead(&name, Selection::All);
    assert_eq!(requeued.await.unwrap(), 1);
}

/// Fires the timers without running the jobs of the default queue.
async fn check_blind_after(app: &App, time: Duration) {
    app.test.advance(time);
    let worker = app.worker(&app.blind()).queue("other", 1);
    worker.build().unwrap().drain().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_lookups_a_failed_batch_is_kept_while_a_pause_may_hold_a_retried_job() {
    let app = App::new(dies_once);
    let batch = app.queue.batch("b").keep(DAY).on_success(tag("done"));
    batch.enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    app.queue.pause("default").await.unwrap();
    retry_blind(&app).await;
    for _ in 0..3 {
        check_blind_after(&app, DAY).await;
    }

    app.queue.resume("default").await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "a a done");
}

#[tokio::test(start_paused = true)]
async fn without_lookups_the_retry_of_a_part_keeps_its_workflow_anew() {
    let app = App::new(dies_once);
    let mut flow = app.queue.workflow("w").keep(4 * DAY);
    let split = flow.add("split", tag("split")).id();
    flow.add("join", tag("join")).after(split);
    flow.enqueue().await.unwrap();
    app.drain().await;

    check_blind_after(&app, 3 * DAY).await;
    retry_blind(&app).await;
    check_blind_after(&app, 3 * DAY).await;
    app.drain().await;
    assert_eq!(app.notes(), "split a a join");
}

#[tokio::test(start_paused = true)]
async fn without_lookups_a_retry_postpones_the_deadline_of_a_running_batch_once() {
    let app = App::new(dies_once);
    let idle = app.queue.enqueue(tag("idle")).queue("idle");
    let batch = app.queue.batch("b").deadline(4 * DAY);
    let batch = batch.enqueue_all([app.queue.enqueue(tag("a")), idle]);
    let batch = batch.await.unwrap();
    app.drain().await;

    check_blind_after(&app, 3 * DAY).await;
    retry_blind(&app).await;
    for state in [Running, Expired] {
        check_blind_after(&app, 3 * DAY).await;
        assert_eq!(batch.status().await.unwrap().state, state);
    }
}
