//! Jobs of batches whose unique key is held by a job that has ended, or that belongs to another
//! batch.

use goqueue_core::{BatchState::*, JobError};

use super::*;
use crate::meddling::{Moment, meddled, set};

fn unique(queue: &Queue, name: &str) -> goqueue_core::queue::Enqueue {
    queue.enqueue(tag(name)).unique_key("k").unique_for(DAY)
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_workflow_runs_if_the_holder_of_its_key_leaves_during_its_push() {
    let app = App::succeeding();
    let holder = unique(&app.queue, "holder").await.unwrap().id();
    let other = app.queue.clone();
    let queue = meddled(&app.queue, Moment::AfterPush, async move {
        other.job("default", holder).cancel().await.unwrap();
    });
    let mut flow = queue.workflow("w");
    flow.add("a", unique(&queue, "a"));
    let flow = flow.enqueue().await.unwrap();
    app.drain().await;
    assert_eq!(counts(flow.status().await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!(app.notes(), "a");
}

#[tokio::test(start_paused = true)]
async fn the_hold_of_a_job_that_has_succeeded_drops_members_and_callbacks() {
    let app = App::new(|name, cx| async move {
        if name == "parent" {
            let added = cx
                .batch()?
                .enqueue(unique(cx.queue_handle(), "added"))
                .await?;
            let note = format!("duplicate:{}", added.is_duplicate());
            cx.state::<App>()?.note(&note);
        }
        Ok(())
    });
    let queue = &app.queue;
    unique(queue, "holder").await.unwrap();
    app.drain().await;
    let batch = queue.batch("b").key("b").on_end(unique(queue, "end"));
    let members = [unique(queue, "member"), queue.enqueue(tag("parent"))];
    let batch = batch.enqueue_all(members).await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "holder parent duplicate:true");
    assert_eq!(batch.status().await.unwrap().duplicates, 1);
    assert_eq!(counts(batch.status().await), (Succeeded, [1, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_member_of_a_complete_or_lost_batch_keeps_its_key() {
    for is_lost in [false, true] {
        let app = App::succeeding();
        let create = |name| {
            let batch = app.queue.batch("b");
            batch.enqueue_all([unique(&app.queue, name)])
        };
        let first = create("first").await.unwrap();
        if is_lost {
            set(&app.queue, "batchhead", first.id().to_string(), None).await;
        }
        let second = create("second").await.unwrap();
        app.drain().await;
        assert_eq!(app.notes(), "first");
        assert_eq!(counts(second.status().await), (Succeeded, [0; 4]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_hold_of_an_unsuccessful_member_of_a_cancelled_batch_drops_no_member() {
    for end in ["dies", "is discarded"] {
        let app = App::new(|name, _| async move {
            match &*name {
                "dies" => Err(JobError::permanent("broken")),
                "is discarded" => Err(JobError::discard("not needed")),
                _ => Ok(()),
            }
        });
        let queue = &app.queue;
        let members = [unique(queue, end), queue.enqueue(tag("late")).delay(DAY)];
        let old = queue.batch("b").enqueue_all(members).await.unwrap();
        app.drain().await;
        assert!(old.cancel().await.unwrap());
        let rows = [unique(queue, "new"), unique(queue, "new")];
        let new = queue.batch("b").enqueue_all(rows).await.unwrap();
        app.drain().await;
        assert_eq!(counts(new.status().await), (Succeeded, [1, 0, 0, 0]));
        assert_eq!(app.count("new"), 1, "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_starts_afresh_adds_the_same_job_again() {
    let app = App::new(|name, cx| async move {
        if name != "added" {
            cx.batch()?.enqueue(tag("added")).await?;
        }
        match &*name {
            "young" => cx.restart_with(tag("old")),
            _ => Ok(()),
        }
    });
    let batch = app.queue.batch("b").enqueue_all([tag("young")]);
    let batch = batch.await.unwrap();
    app.drain().await;
    app.drain_after(MINUTE).await;
    assert_eq!(counts(batch.status().await), (Succeeded, [3, 0, 0, 0]));
}
