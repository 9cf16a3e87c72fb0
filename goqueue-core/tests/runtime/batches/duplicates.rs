//! Unique keys in batches and workflows.

use std::collections::BTreeSet;

use goqueue_core::BatchState::*;
use tokio::time::{sleep, timeout};

use super::*;
use crate::wrap::{Faults, Op};

#[tokio::test(start_paused = true)]
async fn a_repeated_batch_runs_the_rows_of_the_one_that_failed() {
    let app = App::succeeding();
    let rows = || (0..2_100).map(|row| app.queue.enqueue(tag("row")).unique_key(row.to_string()));
    let invalid = rows()
        .take(2_050)
        .chain([app.queue.enqueue(tag("")).queue("no name")]);
    app.queue.batch("b").enqueue_all(invalid).await.unwrap_err();
    let batch = app.queue.batch("b").enqueue_all(rows()).await.unwrap();
    app.drain().await;
    assert_eq!(counts(batch.status().await), (Succeeded, [2_100, 0, 0, 0]));
    assert_eq!(app.count("row"), 2_100);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_batch_runs_its_rows_after_those_of_a_lost_creator() {
    let app = App::succeeding();
    let rows = || ["a", "b"].map(|row| app.queue.enqueue(tag(row)).unique_key(row));
    let (queue, faults) = app.faulty();
    faults.lose(Op::Push, 1);
    queue.batch("b").enqueue_all(rows()).await.unwrap_err();
    faults.cut().await;
    let batch = app.queue.batch("b").enqueue_all(rows()).await.unwrap();
    app.drain().await;
    assert_eq!(counts(batch.status().await), (Succeeded, [2, 0, 0, 0]));
    assert_eq!(["a", "b"].map(|row| app.count(row)), [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_running_job_of_a_cancelled_batch_makes_no_duplicate() {
    let app = App::new(|name, cx| async move {
        if name == "old" {
            cx.cancelled().await;
            return Err("stopped".into());
        }
        Ok(())
    });
    let row = |name| [app.queue.enqueue(tag(name)).unique_key("k").unique_for(DAY)];
    let old = app.queue.batch("b").enqueue_all(row("old")).await.unwrap();
    tokio::spawn(app.worker(&app.queue).build().unwrap().run());
    sleep(SECOND).await;
    old.cancel().await.unwrap();
    let new = timeout(MINUTE, app.queue.batch("b").enqueue_all(row("new"))).await;
    let new = new.unwrap().unwrap();
    assert_eq!(counts(new.wait(MINUTE).await), (Succeeded, [1, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn cancelling_frees_the_keys_of_waiting_members() {
    let app = App::succeeding();
    let job = |name| app.queue.enqueue(tag(name)).unique_key("k");
    let batch = app.queue.batch("b").enqueue_all([job("old").delay(DAY)]);
    batch.await.unwrap().cancel().await.unwrap();
    assert!(!job("new").await.unwrap().is_duplicate());
}

#[tokio::test(start_paused = true)]
async fn a_job_is_no_duplicate_of_one_that_it_waited_for() {
    for hold in [None, Some(DAY)] {
        let app = App::succeeding();
        let job = |name, key| {
            let job = app.queue.enqueue(tag(name)).unique_key(key);
            match hold {
                Some(hold) => job.unique_for(hold),
                None => job,
            }
        };
        let batch = app.queue.batch("b").on_success(job("success", "b"));
        let members = [
            job("member", "b"),
            app.queue.enqueue(tag("late")).delay(MINUTE),
        ];
        batch
            .enqueue_all(members.into_iter().take(1 + usize::from(hold.is_some())))
            .await
            .unwrap();
        let mut flow = app.queue.workflow("w").on_end(job("end", "w"));
        let first = flow.add("a", job("a", "w")).id();
        flow.add("b", job("b", "w")).after(first);
        flow.enqueue().await.unwrap();
        app.drain().await;
        app.drain_after(MINUTE).await;
        assert_eq!(["success", "b", "end"].map(|name| app.count(name)), [1; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_ends_if_the_creator_that_takes_over_its_row_is_killed_at_any_point() {
    const CALL: Duration = Duration::from_millis(10);
    for point in 0..16 {
        let app = App::succeeding();
        let row = || app.queue.enqueue(tag("row")).unique_key("k").delay(DAY);
        let [(slow, delays), (fast, faults)] = [app.faulty(), app.faulty()];
        delays.slow(Op::StateWrite, SECOND);
        for op in [Op::Push, Op::State, Op::StateWrite] {
            faults.slow(op, CALL);
        }
        let take_over = async {
            while app.test.enqueued::<Tag>().is_empty() {
                sleep(CALL).await;
            }
            let _ = timeout(CALL * point, fast.batch("b").enqueue_all([row()])).await;
            faults.cut().await;
        };
        let (first, ()) = tokio::join!(slow.batch("a").enqueue_all([row()]), take_over);
        app.drain_after(2 * DAY).await;
        let state = first.unwrap().status().await.unwrap().state;
        assert_ne!(state, Running, "{point}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_several_rows_takes_over_the_key_of_a_cancelled_member() {
    let app = App::succeeding();
    let row = |name| app.queue.enqueue(tag(name)).unique_key("k");
    let old = app.queue.batch("b").enqueue_all([row("old").delay(DAY)]);
    let old = old.await.unwrap().id();
    // It cannot remove the member, as if it were lost before that.
    let blind = crate::rig::without_lookups(Arc::clone(app.queue.driver()));
    blind.batch_by_id(old).cancel().await.unwrap();
    let new = app.queue.batch("b").enqueue_all(["a", "b", "c"].map(row));
    new.await.unwrap();
    app.test
        .run_for_with(2 * DAY, app.worker(&app.queue))
        .await
        .unwrap();
    assert_eq!(app.notes(), "a");
}

#[tokio::test(start_paused = true)]
async fn rows_stay_unique_while_a_cancelled_member_keeps_their_key() {
    let app = App::new(|name, _| async move {
        if name == "old" {
            sleep(DAY).await;
        }
        Ok(())
    });
    let row = |name| app.queue.enqueue(tag(name)).unique_key("k").unique_for(DAY);
    let old = app
        .queue
        .batch("b")
        .enqueue_all([row("old")])
        .await
        .unwrap();
    tokio::spawn(app.worker(&app.queue).build().unwrap().run());
    sleep(SECOND).await;
    old.cancel().await.unwrap();
    // More than one push takes.
    let rows = (0..2_100).map(|_| row("new"));
    let new = app.queue.batch("b").enqueue_all(rows).await.unwrap();
    assert_eq!(counts(new.wait(MINUTE).await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!(app.count("new"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_for_its_key_runs_once_after_a_repeated_unpacking() {
    let mut outcomes = BTreeSet::new();
    for point in 1..40 {
        let app = App::succeeding();
        let row = |name| app.queue.enqueue(tag(name)).unique_key("k").delay(DAY);
        let holder = row("holder").await.unwrap().id();
        let batch = app.queue.batch("b").on_end(tag("end"));
        let start = batch.into_job([row("row")]).unwrap();
        app.queue.enqueue(start).await.unwrap();
        let (queue, faults) = app.faulty();
        faults.cut_after(point);
        let _ = timeout(SECOND, app.worker(&queue).build().unwrap().run()).await;
        app.queue.job("default", holder).cancel().await.unwrap();
        app.drain_after(10 * MINUTE).await;
        app.drain_after(2 * DAY).await;
        // The cut may lose the report of the callback.
        outcomes.insert(app.notes().replace("end end", "end"));
    }
    assert_eq!(Vec::from_iter(outcomes), ["row end"]);
}

#[tokio::test(start_paused = true)]
async fn the_late_cancellation_of_a_failed_batch_loses_no_row_of_its_repetition() {
    let mut wrong = Vec::new();
    for delay in [Duration::ZERO, 10 * SECOND] {
        for point in 6..18 {
            let app = App::new(|_, cx| async move {
                if timeout(20 * SECOND, cx.cancelled()).await.is_ok() {
                    return Err("stopped".into());
                }
                cx.state::<App>()?.note("done");
                Ok(())
            });
            tokio::spawn(app.worker(&app.queue).build().unwrap().run());
            let rows = || [app.queue.enqueue(tag("row")).unique_key("k").delay(delay)];
            let (slow, faults) = app.faulty();
            faults.slow(Op::StateWrite, SECOND);
            faults.slow(Op::State, 2 * SECOND);
            let first = timeout(SECOND * point / 2, slow.batch("b").enqueue_all(rows()));
            if first.await.is_err() {
                app.queue.batch("b").enqueue_all(rows()).await.unwrap();
            }
            sleep(MINUTE).await;
            if app.count("done") != 1 {
                wrong.push((delay, point, app.notes()));
            }
        }
    }
    assert_eq!(wrong, []);
}
