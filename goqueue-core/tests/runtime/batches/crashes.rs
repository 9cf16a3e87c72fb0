//! The real worker, with a fault at each of its calls in turn. Every call takes a millisecond of
//! the paused clock.

use goqueue_core::JobError;
use tokio::time::sleep;

use super::*;
use crate::wrap::{Faults, Op};

const CALL: Duration = Duration::from_millis(1);

async fn handle(name: String, cx: JobContext) -> JobResult {
    let app = cx.state::<App>()?;
    app.note(&format!("{name}#{}", cx.attempt()));
    match &*name {
        "parent" => {
            cx.batch()?.enqueue(tag("child")).await?;
            cx.output(&7)?;
        }
        "last" => assert_eq!(cx.output_of::<u8>("parent").await?, 7),
        _ => {}
    }
    if matches!(&*name, "last" | "done") && app.count("child") == 0 {
        app.note("early");
    }
    Ok(())
}

/// Loses the reply to one call of this kind, or without one, kills the worker.
async fn at_every_point(is_workflow: bool, lost: Option<Op>) {
    let mut points_left = 8;
    for point in 0.. {
        let app = App::new(handle);
        let start = if is_workflow {
            let mut flow = app.queue.workflow("flow").on_success(tag("done"));
            let parent = flow.add("parent", tag("parent")).tracked(DAY).id();
            flow.add("last", tag("last")).after(parent);
            flow.into_job().unwrap()
        } else {
            app.queue
                .batch("batch")
                .on_success(tag("done"))
                .into_job([tag("parent")])
                .unwrap()
        };
        let id = start.id();
        app.queue.enqueue(start).await.unwrap();

        let (queue, faults) = app.faulty();
        for op in [Op::Push, Op::Settle, Op::State, Op::StateWrite] {
            faults.slow(op, CALL);
        }
        let worker = tokio::spawn(app.worker(&queue).build().unwrap().drain());
        sleep(CALL * point).await;
        points_left -= app.count("done");
        match lost {
            Some(op) => faults.lose(op, 1),
            None => {
                faults.cut().await;
                worker.abort();
            }
        }
        let _ = worker.await;
        app.drain_after(2 * MINUTE).await;

        let status = match is_workflow {
            true => app.queue.workflow_by_id(id).status().await,
            false => app.queue.batch_by_id(id).status().await,
        };
        let context = format!("point {point}: {}", app.notes());
        assert_eq!(
            counts(status),
            (BatchState::Succeeded, [2, 0, 0, 0]),
            "{context}"
        );
        assert!(
            app.count("done") > 0 && app.count("early") == 0,
            "{context}"
        );
        for name in ["parent", "child", "last", "done"] {
            // Two copies that both ran would each have a first attempt.
            assert!(app.count(&format!("{name}#1")) <= 1, "{context}");
        }
        assert!(
            app.test.enqueued::<Tag>().is_empty() && app.test.dead_letters().is_empty(),
            "{context}"
        );
        if points_left == 0 {
            return assert!(point > 30, "{context}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_survives_a_crash_at_every_point() {
    at_every_point(false, None).await;
}

#[tokio::test(start_paused = true)]
async fn a_workflow_survives_a_crash_at_every_point() {
    at_every_point(true, None).await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_survives_a_lost_reply_at_every_point() {
    at_every_point(false, Some(Op::StateWrite)).await;
    at_every_point(false, Some(Op::Push)).await;
}

#[tokio::test(start_paused = true)]
async fn a_workflow_survives_a_lost_reply_at_every_point() {
    at_every_point(true, Some(Op::StateWrite)).await;
}

#[tokio::test(start_paused = true)]
async fn the_deadline_completes_what_a_lost_client_has_begun() {
    let app = App::succeeding();
    let (queue, faults) = app.faulty();
    let delayed = app.queue.enqueue(tag("member")).delay(DAY);
    let batch = queue
        .batch("b")
        .on_end(tag("end"))
        .enqueue_all([delayed])
        .await
        .unwrap();
    // The purge ends the batch, and hangs before it has pushed the callback.
    faults.slow(Op::Push, Duration::MAX);
    let name = QueueName::new("default").unwrap();
    let _ = tokio::time::timeout(CALL, queue.inspect().unwrap().purge(&name)).await;
    assert_eq!(
        counts(batch.status().await),
        (BatchState::Failed, [0, 0, 1, 0])
    );
    app.drain_after(14 * DAY + MINUTE).await;
    assert_eq!(app.notes(), "end");
}

#[tokio::test(start_paused = true)]
async fn a_unique_child_of_an_interrupted_attempt_is_a_member() {
    let app = App::new(|name, cx| async move {
        if name == "parent" {
            let child = cx
                .queue_handle()
                .enqueue(tag("child"))
                .unique_key("k")
                .delay(DAY);
            assert!(!cx.batch()?.enqueue(child).await?.is_duplicate());
        }
        Ok(())
    });
    let batch = app.queue.batch("b").on_end(tag("end"));
    let batch = batch.enqueue_all([tag("parent")]).await.unwrap();
    let (queue, faults) = app.faulty();
    faults.lose(Op::Push, 1);
    app.test.drain_with(app.worker(&queue)).await.unwrap();
    app.drain_after(MINUTE).await;
    assert_eq!(
        counts(batch.status().await),
        (BatchState::Running, [1, 0, 0, 1])
    );
    app.drain_after(DAY).await;
    assert_eq!(app.notes(), "parent parent child end");
}

#[tokio::test(start_paused = true)]
async fn a_healing_batch_ends_whenever_its_last_member_dies() {
    for point in 0..8 {
        let app = App::new(|name, cx| async move {
            if name == "child" || cx.state::<App>()?.count("parent") == 1 {
                return Err(JobError::permanent("bad"));
            }
            let child = cx.queue_handle().enqueue(tag("child")).queue("other");
            cx.batch()?.enqueue(child).await?;
            Ok(())
        });
        let batch = app
            .queue
            .batch("b")
            .enqueue_all([tag("parent")])
            .await
            .unwrap();
        app.drain().await;
        let (inspect, name) = (
            app.queue.inspect().unwrap(),
            QueueName::new("default").unwrap(),
        );
        inspect.requeue_dead(&name, Selection::All).await.unwrap();

        let (slow, faults) = app.faulty();
        faults.slow(Op::StateWrite, SECOND);
        let parents = tokio::spawn(app.worker(&slow).build().unwrap().drain());
        sleep(SECOND * point + SECOND / 2).await;
        let children = app.worker(&app.queue).queue("other", 1).build().unwrap();
        children.run_until(sleep(MINUTE)).await.unwrap();
        parents.await.unwrap().unwrap();
        assert_eq!(
            counts(batch.status().await),
            (BatchState::Failed, [1, 1, 0, 0]),
            "point {point}"
        );
    }
}
