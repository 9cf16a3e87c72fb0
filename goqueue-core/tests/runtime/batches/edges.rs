//! Batches that meet a selection, `erase`, a held group, or a job that does not stop.

use goqueue_core::{BatchState::*, JobError, dead_letter::DeadReason, select::Action};
use tokio::time::sleep;

use super::*;
use crate::wrap::Faults;

/// Its job `broken` dies at once.
fn with_broken() -> App {
    App::new(|name, _| async move {
        match &*name {
            "broken" => Err(JobError::permanent("broken")),
            _ => Ok(()),
        }
    })
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_tag_cancels_the_later_jobs_of_its_workflows() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w").tag("order");
    let first = flow.add("first", tag("first")).id();
    let later = app.queue.enqueue(tag("later")).delay(DAY);
    flow.add("later", later).after_end(first);
    let flow = flow.enqueue().await.unwrap();
    let changed = app.queue.jobs().tag("order").cancel().await.unwrap();
    app.drain_after(2 * DAY).await;
    assert_eq!((changed.workflows, &*app.notes()), (1, ""));
    assert_eq!(flow.status().await.unwrap().state, Cancelled);
}

#[tokio::test(start_paused = true)]
async fn a_selection_leaves_the_dead_letter_of_a_cancelled_batch_and_can_delete_it() {
    let app = with_broken();
    let waiting = app.queue.enqueue(tag("a")).delay(DAY);
    let members = [app.queue.enqueue(tag("broken")), waiting];
    let batch = app.queue.batch("b").enqueue_all(members).await.unwrap();
    app.drain().await;
    let undone = batch.undone_jobs(9).await.unwrap();
    let dead = app.queue.jobs().reason(DeadReason::Permanent);
    let letter = dead.list().next().await.unwrap().unwrap().id();
    assert_eq!((undone.len(), undone[0].1), (2, letter));
    batch.cancel().await.unwrap();

    let retried = dead.retry().await.unwrap();
    assert_eq!((retried.done, retried.unchanged), (0, 1));
    let by_id = dead.retry().of_ids([undone[0].clone()]).await;
    assert!(matches!(by_id, Err(goqueue_core::Error::CancelledBatch(_))));
    let other = app.queue.jobs().reason(DeadReason::Exhausted);
    assert_eq!(other.change(Action::Delete).await.unwrap().done, 0);
    assert_eq!(dead.change(Action::Delete).await.unwrap().done, 1);
}

#[tokio::test(start_paused = true)]
async fn erase_reports_a_batch_without_the_tag_whose_callback_has_it() {
    let app = App::succeeding();
    let end = app.queue.enqueue(tag("end")).tag("customer");
    let batch = app.queue.batch("b").on_end(end);
    let batch = batch.enqueue_all([tag("a")]).await.unwrap();
    let erased = app.queue.erase("customer").await.unwrap();
    assert_eq!(erased.live_batches, [batch.id()]);
    app.drain().await;
    assert_eq!(app.notes(), "a end");
    assert!(!app.queue.erase("customer").await.unwrap().has_live());
}

#[tokio::test(start_paused = true)]
async fn erase_leaves_a_batch_that_has_ended_until_its_callback_has_run() {
    let app = App::succeeding();
    let end = app.queue.enqueue(tag("end")).delay(MINUTE);
    let batch = app.queue.batch("b").tag("customer").on_end(end);
    let batch = batch.enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    let erased = app.queue.erase("customer").await.unwrap();
    assert_eq!((erased.batches, erased.live_batches), (0, vec![batch.id()]));
    app.drain_after(MINUTE).await;
    assert_eq!(app.queue.erase("customer").await.unwrap().batches, 1);
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_expire_while_the_group_of_a_member_is_held() {
    let app = App::succeeding();
    let hold = app.queue.hold_group("default", "acme", DAY);
    hold.await.unwrap();
    let member = app.queue.enqueue(tag("a")).group("acme");
    let batch = app.queue.batch("b").deadline(10 * MINUTE);
    let batch = batch.enqueue_all([member]).await.unwrap();
    for _ in 0..6 {
        app.drain_after(10 * MINUTE).await;
    }
    assert_eq!(counts(batch.status().await), (Running, [0, 0, 0, 1]));
}

#[tokio::test(start_paused = true)]
async fn members_stay_unique_among_themselves_while_a_lost_worker_has_their_key() {
    let app = App::new(|name, _| async move {
        if name == "old" {
            sleep(DAY).await;
        }
        Ok(())
    });
    let row = |name| app.queue.enqueue(tag(name)).unique_key("k");
    let old = app
        .queue
        .batch("b")
        .enqueue_all([row("old")])
        .await
        .unwrap();
    let (lost, faults) = app.faulty();
    tokio::spawn(app.worker(&lost).lease(30 * MINUTE).build().unwrap().run());
    sleep(SECOND).await;
    faults.cut().await;
    old.cancel().await.unwrap();
    let rows = [row("new"), row("new")];
    let new = app.queue.batch("b").enqueue_all(rows).await.unwrap();
    app.test
        .run_for_with(60 * MINUTE, app.worker(&app.queue))
        .await
        .unwrap();
    assert_eq!(counts(new.status().await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!(app.notes(), "old new");
}

#[tokio::test(start_paused = true)]
async fn a_member_cannot_add_to_a_batch_that_is_cancelled() {
    let app = App::new(|_, cx| async move {
        let batch = cx.batch()?;
        batch.cancel().await?;
        cx.state::<App>()?.test.advance(MINUTE);
        batch.cancel().await?;
        let added = batch.enqueue(tag("added")).await;
        let is_closed = matches!(added, Err(goqueue_core::Error::BatchClosed(_)));
        cx.state::<App>()?.note(&format!("closed:{is_closed}"));
        Ok(())
    });
    app.queue.batch("b").enqueue_all([tag("a")]).await.unwrap();
    let worker = app.worker(&app.queue).lease(30 * MINUTE);
    worker.build().unwrap().drain().await.unwrap();
    assert_eq!(app.notes(), "a closed:true");
}

#[tokio::test(start_paused = true)]
async fn a_callback_with_a_fixed_time_keeps_it_however_late_it_is_released() {
    let app = App::succeeding();
    let end = app.queue.enqueue(tag("end")).at(app.queue.now() + 2 * DAY);
    let member = app.queue.enqueue(tag("a")).delay(DAY);
    let batch = app.queue.batch("b").on_end(end);
    batch.enqueue_all([member]).await.unwrap();
    app.drain_after(DAY).await;
    app.drain_after(DAY - MINUTE).await;
    assert_eq!(app.notes(), "a");
    app.drain_after(2 * MINUTE).await;
    assert_eq!(app.notes(), "a end");
}

#[tokio::test(start_paused = true)]
async fn a_selection_by_age_or_by_an_element_of_the_payload_has_only_its_jobs() {
    let app = App::succeeding();
    let enqueue = |json: &str| app.queue.enqueue_raw("any", json);
    enqueue(r#"{"users": [7, 8]}"#).await.unwrap();
    app.test.advance(DAY);
    let new = enqueue(r#"{"users": [8, 7]}"#).await.unwrap().id();
    let jobs = || app.queue.jobs();
    for selected in [jobs().newer_than(MINUTE), jobs().payload("users.1", 7)] {
        assert_eq!(selected.count().await.unwrap(), 1);
        assert_eq!(selected.list().next().await.unwrap().unwrap().id(), new);
    }
    let running = jobs().state(goqueue_core::select::State::Running);
    let error = running.run_now().await.unwrap_err().to_string();
    assert!(error.contains("`scheduled` or `retrying`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_head_notes_at_most_sixteen_forms_of_added_members() {
    let app = App::succeeding();
    let members = (0..20).map(|at| app.queue.enqueue_raw(format!("type{at}"), "null"));
    let batch = app.queue.batch("b").key("k").enqueue_all(members);
    assert_eq!(batch.await.unwrap().status().await.unwrap().total, 20);

    let head = crate::meddling::records(&app.queue, "batchhead")
        .await
        .remove(0);
    let head: serde_json::Value = serde_json::from_slice(&head.record.unwrap().value).unwrap();
    assert_eq!(head["forms"].as_array().unwrap().len(), 16);
}
