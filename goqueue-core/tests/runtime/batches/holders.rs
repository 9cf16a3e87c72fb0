//! Jobs of batches whose unique key is held by a job that has ended, or that belongs to another
//! batch.

use std::time::SystemTime;

use goqueue_core::{BatchState::*, JobError};

use super::{
    intercepting::{Call, at, failing, outage},
    *,
};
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
async fn members_and_callbacks_count_as_done_if_the_holder_has_succeeded() {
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
    // The added member and the first one have the same key, and so are one.
    assert_eq!(app.notes(), "holder parent duplicate:true");
    assert_eq!(counts(batch.status().await), (Succeeded, [2, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_member_runs_if_the_holder_of_its_key_has_expired() {
    let app = App::succeeding();
    let queue = &app.queue;
    let deadline = (SystemTime::UNIX_EPOCH.elapsed().unwrap() + DAY / 24).as_millis();
    let holder = unique(queue, "holder").header("goqueue-expires-at", deadline.to_string());
    holder.await.unwrap();
    app.test.advance(DAY / 12);
    app.drain().await;

    let members = [unique(queue, "member")];
    let batch = queue.batch("b").enqueue_all(members).await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "member");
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
        assert_eq!(counts(second.status().await), (Succeeded, [1, 0, 0, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_hold_of_an_unsuccessful_member_of_a_cancelled_batch_fails_a_member() {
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
        assert_eq!(counts(new.status().await), (Failed, [0, 1, 0, 0]));
        assert_eq!(app.count("new"), 0, "{end}");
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

#[tokio::test(start_paused = true)]
async fn the_hold_of_a_successful_member_of_a_cancelled_batch_does_the_work_of_a_member() {
    let app = App::succeeding();
    let queue = &app.queue;
    let members = [unique(queue, "old"), queue.enqueue(tag("late")).delay(DAY)];
    let old = queue.batch("b").enqueue_all(members).await.unwrap();
    app.drain().await;
    assert!(old.cancel().await.unwrap());

    let new = queue.batch("b").enqueue_all([unique(queue, "new")]);
    let new = new.await.unwrap();
    app.drain().await;
    assert_eq!(counts(new.status().await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!(app.notes(), "old");
}

#[tokio::test(start_paused = true)]
async fn an_added_member_that_ends_while_it_is_added_again_is_no_duplicate() {
    let app = App::new(|name, cx| async move {
        if name == "parent" {
            let job = unique(cx.queue_handle(), "added").queue("other");
            let added = cx.batch()?.enqueue(job).await?;
            let note = format!("duplicate:{}", added.is_duplicate());
            cx.state::<App>()?.note(&note);
        }
        Ok(())
    });
    let batch = app.queue.batch("b").enqueue_all([tag("parent")]);
    let batch = batch.await.unwrap();
    app.drain_on(&failing(&app.queue, Call::Pushed, 1, outage))
        .await;

    app.test.advance(2 * SECOND);
    let other = app.clone();
    let run_added = async move { other.drain_queue("other").await };
    app.drain_on(&at(&app.queue, Call::Push, run_added)).await;
    assert_eq!(app.notes(), "parent parent added duplicate:false");
    assert_eq!(counts(batch.status().await), (Succeeded, [2, 0, 0, 0]));
}
