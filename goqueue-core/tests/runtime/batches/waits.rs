//! Planned waits stop the clocks of a batch, and records go when they are no longer needed.

use goqueue_core::{
    BatchId,
    BatchState::*,
    JobError,
    driver::{PageRequest, QueueShare, RecordKey, ReserveRequest, Settlement, Verdict},
};

use super::*;
use crate::{
    inspecting::Inspecting,
    rig::without_lookups,
    wrap::{Faults, Op},
};

pub(super) async fn pass_days(app: &App, days: u32) {
    for _ in 0..days {
        app.drain_after(DAY).await;
    }
}

async fn is_stored(app: &App, kind: &'static str, id: BatchId, part: &str) -> bool {
    let key = RecordKey::new(kind, format!("{id}{part}"));
    let read = app.queue.state_store().unwrap().read(vec![key]);
    read.await.unwrap()[0].is_some()
}

#[tokio::test(start_paused = true)]
async fn a_workflow_outlasts_the_delay_of_a_job() {
    for step in [1, 31] {
        let app = App::succeeding();
        let mut flow = app.queue.workflow("w").on_end(tag("end"));
        let welcome = flow.add("welcome", tag("welcome")).id();
        let bill = flow
            .add("bill", tag("bill"))
            .after(welcome)
            .delay(30 * DAY)
            .id();
        flow.add("receipt", tag("receipt")).after(bill);
        let flow = flow.enqueue().await.unwrap();
        app.drain().await;
        for _ in 0..31 / step {
            app.drain_after(DAY * step).await;
        }
        assert_eq!(app.notes(), "welcome bill receipt end");
        assert_eq!(counts(flow.status().await), (Succeeded, [3, 0, 0, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_snooze_or_retry_delay_is_no_lack_of_progress() {
    for (name, step) in [("snooze", 1), ("snooze", 41), ("retry", 41)] {
        let app = App::new(|name, cx| async move {
            if name == "child" || name == "end" {
                return Ok(());
            }
            cx.batch()?.enqueue(tag("child")).await?;
            match (&*name, cx.state::<App>()?.count(&name)) {
                ("snooze", 1) => Err(JobError::snooze(40 * DAY)),
                (_, 1) => Err("again".into()),
                _ => Ok(()),
            }
        });
        let job = || {
            app.queue
                .enqueue(tag(name))
                .retry(RetryPolicy::constant(40 * DAY))
        };
        let batch = app.queue.batch("b").on_end(tag("end"));
        batch.enqueue_all([job()]).await.unwrap();
        app.drain().await;
        for _ in 0..41 / step {
            app.drain_after(DAY * step).await;
        }
        assert_eq!(app.notes(), format!("{name} child {name} end"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_stops_the_deadline() {
    // The shorter pause ends a day before the deadline.
    for days in [41, 13] {
        let app = App::succeeding();
        app.queue.pause("slow").await.unwrap();
        let job = app.queue.enqueue(tag("a")).queue("slow");
        let batch = app.queue.batch("b").enqueue_all([job]).await.unwrap();
        pass_days(&app, days).await;
        app.queue.resume("slow").await.unwrap();
        pass_days(&app, 13).await;
        assert_eq!(
            counts(batch.status().await),
            (Running, [0, 0, 0, 1]),
            "{days}"
        );
        pass_days(&app, 4).await;
        assert_eq!(
            counts(batch.status().await),
            (Expired, [0, 0, 0, 1]),
            "{days}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_job_that_unpacks_a_batch_stops_the_deadline() {
    let mut half_made = 0;
    for (members, point) in (0..2).flat_map(|members| (0..24).map(move |point| (members, point))) {
        let app = App::succeeding();
        let job = |name| app.queue.enqueue(tag(name)).queue("idle");
        let batch = app.queue.batch("b").on_success(job("done"));
        let start = batch.into_job((0..members).map(|_| job("a"))).unwrap();
        let batch = app.queue.batch_by_id(start.id());
        app.queue.enqueue(start).queue("default").await.unwrap();
        let (queue, faults) = app.faulty();
        for op in [Op::Push, Op::State, Op::StateWrite] {
            faults.slow(op, Duration::from_millis(10));
        }
        let worker = tokio::spawn(app.worker(&queue).build().unwrap().run());
        tokio::time::sleep(Duration::from_millis(5) * point).await;
        faults.cut().await;
        worker.abort();
        if batch.status().await.is_ok_and(|now| now.is_incomplete) {
            half_made += 1;
            app.queue.pause("default").await.unwrap();
            pass_days(&app, 20).await;
            let state = batch.status().await.unwrap().state;
            assert_eq!(state, Running, "{members} members, point {point}");
        }
    }
    assert!(half_made >= 2, "{half_made}");
}

#[tokio::test(start_paused = true)]
async fn a_delayed_callback_finds_its_batch() {
    let app = App::new(|_, cx| async move {
        let status = cx.batch()?.status().await?;
        cx.state::<App>()?.note(status.state.as_str());
        Ok(())
    });
    let end = app.queue.enqueue(tag("end")).delay(40 * DAY);
    let batch = app.queue.batch("b").on_end(end);
    batch.enqueue_all(Vec::<Tag>::new()).await.unwrap();
    pass_days(&app, 41).await;
    assert_eq!(app.notes(), "end succeeded");
}

#[tokio::test(start_paused = true)]
async fn the_payloads_of_a_workflow_go_with_all_else_after_keep() {
    let app = App::new(|name, cx| async move {
        if name == "a" {
            cx.batch()?.enqueue(tag("child")).await?;
        }
        cx.output(&1)
    });
    let flow = app.queue.workflow("w").key("k").keep(SECOND);
    let mut flow = flow.on_first_failure(tag("unused"));
    let first = flow.add("a", tag("a")).id();
    flow.add("b", tag("b".repeat(70_000)))
        .after(first)
        .delay(MINUTE);
    let id = flow.enqueue().await.unwrap().id();
    let start = app
        .queue
        .batch("b")
        .keep(SECOND)
        .into_job([tag("m")])
        .unwrap();
    let packed = start.id();
    app.queue.enqueue(start).await.unwrap();
    app.drain().await;
    let payloads = async || {
        let mut stored = Vec::new();
        for part in ["/0", "/3", "/4", "/4/2"] {
            stored.push(is_stored(&app, "batchjob", id, part).await);
        }
        stored
    };
    app.drain_after(MINUTE).await;
    assert_eq!(payloads().await, [true; 4]);
    let records = [
        ("batchhead", id, ""),
        ("batchjob", id, "/graph"),
        ("batchcopy", id, "/d4"),
        ("batchoutput", id, "/4"),
    ];
    for (kind, id, part) in records {
        assert!(is_stored(&app, kind, id, part).await, "{kind}");
    }
    for _ in 0..3 {
        app.drain_after(MINUTE).await;
    }
    assert_eq!(payloads().await, [false; 4]);
    for (kind, id, part) in records.into_iter().chain([("batchcopy", packed, "/m0")]) {
        assert!(!is_stored(&app, kind, id, part).await, "{kind}");
    }
    for kind in ["batchcopy", "batchtimer", "batch", "workflow"] {
        let list = app
            .queue
            .state_store()
            .unwrap()
            .list(kind, PageRequest::first(9));
        assert_eq!(list.await.unwrap().items, [], "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_kept_while_a_surplus_copy_waits() {
    let app = App::succeeding();
    let (queue, faults) = app.faulty();
    let batch = |queue: &Queue| queue.batch("b").key("k").keep(SECOND);
    faults.lose(crate::wrap::Op::Push, 1);
    let delayed = queue.enqueue(tag("a")).delay(DAY);
    batch(&queue).enqueue_all([delayed]).await.unwrap_err();
    batch(&app.queue).enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    app.drain_after(DAY / 2).await;
    pass_days(&app, 3).await;
    assert_eq!(app.notes(), "a");
    assert!(app.queue.batch_by_key("k").await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_kept_while_a_surplus_copy_is_held_for_weeks() {
    // The mark of a member that has succeeded would stop the copy too.
    let app = App::new(|name, _| async move {
        match name == "a" {
            true => Err(JobError::permanent("no")),
            false => Ok(()),
        }
    });
    let (queue, faults) = app.faulty();
    let batch = |queue: &Queue| queue.batch("b").key("k").keep(SECOND);
    let ahead = app.queue.enqueue(tag("ahead")).ordering_key("o");
    ahead.delay(40 * DAY).await.unwrap();
    faults.lose(crate::wrap::Op::Push, 1);
    let held = queue.enqueue(tag("a")).ordering_key("o");
    batch(&queue).enqueue_all([held]).await.unwrap_err();
    batch(&app.queue).enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    pass_days(&app, 90).await;
    assert_eq!(app.notes(), "a ahead");
    assert!(app.queue.batch_by_key("k").await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_blocked_by_a_delayed_one_waits_as_planned() {
    let app = App::succeeding();
    let job = |name| app.queue.enqueue(tag(name)).ordering_key("k");
    job("first").delay(40 * DAY).await.unwrap();
    let batch = app.queue.batch("b").on_end(tag("end"));
    batch.enqueue_all([job("member")]).await.unwrap();
    pass_days(&app, 41).await;
    assert_eq!(app.notes(), "first member end");
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_for_a_sleep_of_its_key_although_that_job_is_due_at_the_deadline() {
    let app = App::new(|name, cx| async move {
        if name == "first" {
            cx.sleep("nap", 15 * DAY).await?;
        }
        Ok(())
    });
    let job = |name| app.queue.enqueue(tag(name)).ordering_key("k");
    job("first").await.unwrap();
    let batch = app.queue.batch("b").on_end(tag("end"));
    let batch = batch.enqueue_all([job("member")]).await.unwrap();
    // They are listed before the job that blocks them.
    for _ in 0..100 {
        job("later").await.unwrap();
    }
    for wait in [SECOND, 15 * DAY + MINUTE] {
        app.drain_after(wait).await;
    }
    assert_eq!(batch.status().await.unwrap().state, Succeeded);
    let notes = app.notes().replace(" later", "");
    assert_eq!(notes, "first first member end");
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_for_a_snooze_of_its_key_that_ends_just_after_the_deadline() {
    let app = App::new(|name, cx| async move {
        match name == "first" && cx.state::<App>()?.count("first") == 1 {
            true => Err(goqueue_core::JobError::snooze(14 * DAY + 10 * MINUTE)),
            false => Ok(()),
        }
    });
    let job = |name| app.queue.enqueue(tag(name)).ordering_key("k");
    job("first").await.unwrap();
    let batch = app.queue.batch("b").on_end(tag("end"));
    batch.enqueue_all([job("member")]).await.unwrap();
    for wait in [SECOND, 14 * DAY, 20 * MINUTE] {
        app.drain_after(wait).await;
    }
    assert_eq!(app.notes(), "first first member end");
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_for_a_job_of_its_key_that_becomes_due_at_the_deadline() {
    let app = App::new(|name, _| async move {
        if name == "first" {
            tokio::time::sleep(20 * SECOND).await;
        }
        Ok(())
    });
    let job = |name| app.queue.enqueue(tag(name)).ordering_key("k");
    job("first").delay(14 * DAY).await.unwrap();
    let batch = app.queue.batch("b").on_end(tag("end"));
    batch.enqueue_all([job("member")]).await.unwrap();
    for wait in [SECOND, 14 * DAY + MINUTE] {
        app.drain_after(wait).await;
    }
    assert_eq!(app.notes(), "first member end");
}

#[tokio::test(start_paused = true)]
async fn a_retried_dead_letter_still_counts_behind_a_delayed_job_with_its_key() {
    let app = App::new(dies_once);
    let job = |name| app.queue.enqueue(tag(name)).ordering_key("k");
    let batch = app.queue.batch("b").on_success(tag("done"));
    batch.enqueue_all([job("a")]).await.unwrap();
    app.drain().await;
    job("first").delay(31 * DAY).await.unwrap();
    app.retry_dead().await;
    pass_days(&app, 32).await;
    assert_eq!(app.notes(), "a first a done");
}

async fn dies_once(name: String, cx: JobContext) -> JobResult {
    match name == "a" && cx.state::<App>()?.count("a") == 1 {
        true => Err(JobError::permanent("bad")),
        false => Ok(()),
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_dead_letter_still_counts_after_a_long_pause() {
    let app = App::new(dies_once);
    let batch = app.queue.batch("b").on_success(tag("done"));
    batch.enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    app.queue.pause("default").await.unwrap();
    app.retry_dead().await;
    pass_days(&app, 20).await;
    app.queue.resume("default").await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "a a done");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_fanned_out_stays_cancelled_after_the_time_to_keep_its_workflow() {
    let app = App::new(|name, cx| async move {
        if name == "parent" {
            cx.batch()?.enqueue(tag("member")).await?;
            return Err(JobError::snooze(DAY));
        }
        Ok(())
    });
    let mut flow = app.queue.workflow("w").keep(MINUTE);
    flow.add("parent", tag("parent"));
    let flow = flow.enqueue().await.unwrap();
    app.drain().await;
    flow.cancel().await.unwrap();
    for _ in 0..5 {
        app.drain_after(10 * MINUTE).await;
    }
    pass_days(&app, 4).await;
    assert_eq!(app.notes(), "parent member");
    assert!(!is_stored(&app, "batchhead", flow.id(), "").await);
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_deletion_is_interrupted_does_not_run_again() {
    for calls in 0..40 {
        let app = App::new(|name, _| async move {
            match &*name {
                "bad" => Err(JobError::permanent("bad")),
                _ => Ok(()),
            }
        });
        let batch = app.queue.batch("b").keep(SECOND);
        let batch = batch.enqueue_all([tag("bad"), tag("good")]).await.unwrap();
        app.drain().await;
        // The batch is kept as long as its dead letter.
        app.test.advance(15 * DAY);
        let (queue, faults) = app.faulty();
        faults.cut_after(calls);
        let drain = app.worker(&queue).build().unwrap().drain();
        let _ = tokio::time::timeout(SECOND, drain).await;
        for _ in 0..3 {
            app.drain_after(2 * MINUTE).await;
        }
        assert!(
            !is_stored(&app, "batchhead", batch.id(), "").await,
            "{calls}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_is_noted_after_an_outage_if_jobs_cannot_be_looked_up() {
    let app = App::new(|_, cx| async move {
        cx.state::<FaultControl>()?.fail(Op::StateWrite, 3);
        Err(JobError::snooze(31 * DAY))
    });
    let (faulty, faults) = app.faulty();
    let queue = without_lookups(Arc::clone(faulty.driver()));
    let batch = app.queue.batch("b").enqueue_all([tag("a")]).await.unwrap();
    for days in [0, 20] {
        app.test.advance(DAY * days);
        let worker = app.worker(&queue).state(faults.clone());
        worker.build().unwrap().drain().await.unwrap();
    }
    assert_eq!(counts(batch.status().await), (Running, [0, 0, 0, 1]));
}

#[tokio::test(start_paused = true)]
async fn a_blocking_job_is_seen_although_it_is_snoozed_during_the_search() {
    for millis in (0..200).step_by(5) {
        let app = App::succeeding();
        let job = |name| app.queue.enqueue(tag(name)).ordering_key("k");
        job("first").await.unwrap();
        let batch = app.queue.batch("b").enqueue_all([job("member")]);
        let (batch, driver) = (batch.await.unwrap(), app.queue.driver());
        app.test.advance(15 * DAY);
        let share = QueueShare::new(QueueName::new("default").unwrap(), 1);
        let first = driver.reserve(ReserveRequest::new(vec![share], 1, MINUTE));
        let lease = first.await.unwrap().remove(0).lease;
        let snooze = async {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            let verdict = Verdict::Release { delay: DAY };
            driver.settle(vec![Settlement { lease, verdict }]).await
        };
        let distant = Queue::new(Inspecting::distant(driver));
        let (drained, snoozed) =
            tokio::join!(app.worker(&distant).build().unwrap().drain(), snooze);
        drained.and(snoozed).unwrap();
        assert_eq!(counts(batch.status().await).0, Running, "{millis}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_that_is_retried_while_its_batch_is_deleted_leaves_no_record() {
    for millis in (0..200).step_by(5) {
        let app = App::new(|name, cx| async move {
            if name == "parent" {
                cx.batch()?.enqueue(tag("a")).await?;
            }
            dies_once(name, cx).await
        });
        let batch = app.queue.batch("b").keep(SECOND);
        batch.enqueue_all([tag("parent")]).await.unwrap();
        app.drain().await;
        app.test.advance(2 * MINUTE);
        let (slow, faults) = app.faulty();
        for op in [Op::State, Op::StateWrite] {
            faults.slow(op, Duration::from_millis(10));
        }
        let retry = async {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            app.retry_dead().await;
        };
        let (drained, ()) = tokio::join!(app.worker(&slow).build().unwrap().drain(), retry);
        drained.unwrap();
        pass_days(&app, 2).await;
        let store = app.queue.state_store().unwrap();
        let choices = store.list("batchcopy", PageRequest::first(9)).await;
        assert_eq!(choices.unwrap().items, [], "{millis}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_workflow_does_not_expire_while_its_fan_out_waits() {
    let app = App::new(|name, cx| async move {
        if name == "split" {
            let part = cx.queue_handle().enqueue(tag("part")).delay(3 * DAY);
            cx.batch()?.enqueue(part).await?;
        }
        Ok(())
    });
    let mut flow = app.queue.workflow("w").deadline(MINUTE).on_end(tag("end"));
    flow.add("split", tag("split"));
    flow.enqueue().await.unwrap();
    app.drain().await;
    pass_days(&app, 3).await;
    assert_eq!(app.notes(), "split part end");
}

fn with_limit(limit: &str) -> App {
    let mut app = App::succeeding();
    let config = goqueue_core::Config::from_toml(&format!("[limits]\napi = {{ {limit} }}"));
    app.queue = app.queue.with_config(config.unwrap());
    app
}

/// Returns the state of a batch with a deadline of a minute, after a worker has run for four.
/// Two members are in the default queue, and one is in a queue without a worker.
async fn state_after_its_deadline(app: &App, held_for: Option<Duration>) -> BatchState {
    let worker = app.worker(&app.queue).queue("default", 1).queue("other", 1);
    tokio::spawn(worker.build().unwrap().run());
    tokio::time::sleep(SECOND).await;
    if let Some(time) = held_for {
        app.queue.hold_limit("api", time).await.unwrap();
    }

    let members =
        ["default", "default", "idle"].map(|name| app.queue.enqueue(tag("a")).queue(name));
    let batch = app.queue.batch("b").deadline(MINUTE);
    let batch = batch.enqueue_all(members).await.unwrap();
    app.queue
        .enqueue(tag("other"))
        .queue("other")
        .await
        .unwrap();
    tokio::time::sleep(4 * MINUTE).await;
    batch.status().await.unwrap().state
}

#[tokio::test(start_paused = true)]
async fn a_rate_that_is_used_up_stops_the_deadline_of_the_jobs_that_it_covers() {
    for (limit, state) in [
        ("queues = 'default', rate = '1/h'", Running),
        ("queues = 'other', rate = '1/h'", Expired),
        ("queues = 'default,idle', rate = '100/h'", Expired),
    ] {
        let found = state_after_its_deadline(&with_limit(limit), None).await;
        assert_eq!(found, state, "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_hold_of_a_limit_stops_the_deadline_of_the_jobs_that_it_covers() {
    for (queue, state) in [("default", Running), ("other", Expired)] {
        let app = with_limit(&format!("queues = '{queue}', concurrency = 5"));
        assert_eq!(state_after_its_deadline(&app, Some(DAY)).await, state);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_job_whose_waits_are_over_does_not_stop_the_deadline() {
    let app = App::new(|_, cx| async move {
        cx.step("one", || async { Ok::<_, JobError>(()) }).await?;
        Err("again".into())
    });
    let job = |name| {
        app.queue
            .enqueue(tag(name))
            .queue("other")
            .ordering_key("k")
    };
    job("first").await.unwrap();
    app.drain_queue("other").await;

    let batch = app.queue.batch("b").deadline(10 * MINUTE);
    let batch = batch.enqueue_all([job("member")]).await.unwrap();
    app.drain_after(20 * MINUTE).await;
    assert_eq!(
        (batch.status().await.unwrap().state, &*app.notes()),
        (Expired, "first")
    );
}
