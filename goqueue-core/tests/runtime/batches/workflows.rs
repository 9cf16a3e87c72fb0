use goqueue_core::{
    BatchState::*,
    JobError, Workflow,
    driver::PageRequest,
    workflow::{MAX_JOBS, NodeState},
};

use super::*;

async fn fan_out(name: String, cx: JobContext) -> JobResult {
    match &*name {
        "split" => {
            let part = cx.queue_handle().enqueue(tag("part")).delay(MINUTE);
            cx.batch()?.enqueue(part).await?;
            cx.output(&"plan")?;
        }
        "part" if cx.state::<App>()?.count("part") == 1 => return Err(JobError::permanent("bad")),
        "part" | "join" => assert_eq!(cx.output_of::<String>("split").await?, "plan"),
        _ => {}
    }
    Ok(())
}

async fn split_and_join(app: &App) -> Workflow {
    let mut flow = app.queue.workflow("w").on_end(tag("end"));
    let split = flow.add("split", tag("split")).id();
    flow.add("join", tag("join")).after(split);
    let flow = flow.enqueue().await.unwrap();
    app.drain().await;
    flow
}

#[tokio::test(start_paused = true)]
async fn dependents_wait_for_the_batch_of_a_job() {
    let app = App::new(fan_out);
    let flow = split_and_join(&app).await;
    let fan = app
        .queue
        .batch_by_id(flow.jobs().await.unwrap()[0].batch.unwrap());
    assert_eq!(counts(fan.status().await), (Running, [0, 0, 0, 1]));
    app.drain_after(MINUTE).await;
    assert_eq!(flow.jobs().await.unwrap()[1].state, NodeState::Skipped);
    app.retry_dead().await;
    assert_eq!(counts(flow.status().await), (Succeeded, [2, 0, 0, 0]));
    assert_eq!(app.notes(), "split part end part join");
}

#[tokio::test(start_paused = true)]
async fn the_first_failure_is_reported_while_the_batch_of_a_job_runs() {
    let app = App::new(|name, cx| async move {
        if name == "split" {
            let late = cx.queue_handle().enqueue(tag("late")).delay(DAY);
            cx.batch()?.enqueue(late).await?;
            cx.batch()?.enqueue(tag("bad")).await?;
        }
        match &*name {
            "bad" => Err(JobError::permanent("bad")),
            _ => Ok(()),
        }
    });
    let mut flow = app.queue.workflow("w").on_first_failure(tag("failure"));
    flow.add("split", tag("split"));
    flow.enqueue().await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "split bad failure");
}

#[tokio::test(start_paused = true)]
async fn cancelling_reaches_the_batch_of_a_job() {
    let app = App::new(fan_out);
    let flow = split_and_join(&app).await;
    assert!(flow.cancel().await.unwrap());
    // No worker is running.
    assert_eq!(counts(flow.wait(MINUTE).await), (Cancelled, [0, 0, 2, 0]));
    app.drain_after(MINUTE).await;
    assert_eq!(app.notes(), "split end");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_job_keeps_its_options_and_a_large_payload() {
    let (app, large) = (App::succeeding(), "é\"\\€".repeat(20_000));
    let mut flow = app.queue.workflow("w");
    let first = flow.add("first", tag("first")).id();
    flow.add("large", tag(&large)).after(first).delay(MINUTE);
    flow.enqueue().await.unwrap();
    app.drain_after(DAY).await;
    assert_eq!(app.count(&large), 0);
    app.drain_after(MINUTE).await;
    assert_eq!(app.count(&large), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_while_it_waits_for_its_key_leaves_nothing_hanging() {
    let app = App::new(|_, cx| async move {
        assert_eq!(cx.output_of::<Option<u8>>("a").await?, None);
        for (name, expected) in [("a", "has no output"), ("z", "has no job `z`")] {
            assert!(
                cx.output_of::<u8>(name)
                    .await
                    .unwrap_err()
                    .message()
                    .contains(expected)
            );
        }
        Ok(())
    });
    let unique = || app.queue.enqueue(tag("a")).unique_key("k");
    unique().delay(DAY).await.unwrap();
    let mut flow = app.queue.workflow("w");
    let first = flow.add("a", unique()).id();
    flow.add("b", tag("b")).after_end(first);
    let flow = flow.enqueue().await.unwrap();
    app.drain().await;
    let waiting = app.queue.job("default", flow.jobs().await.unwrap()[0].id);
    waiting.cancel().await.unwrap();
    app.drain().await;
    assert_eq!(counts(flow.status().await), (Failed, [1, 0, 1, 0]));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_workflow_is_refused_whole() {
    let app = App::succeeding();
    for expected in [
        "at most 10000 jobs",
        "`a` twice",
        "same workflow",
        "earlier jobs",
        "queue name",
        "`deadline`",
    ] {
        let mut flow = app.queue.workflow("w");
        let first = flow.add("a", tag("a"));
        let own = first.id();
        match expected {
            "at most 10000 jobs" => {
                (0..MAX_JOBS).for_each(|n| _ = flow.add(n.to_string(), tag("")));
            }
            "`a` twice" => _ = flow.add("a", tag("a")),
            "same workflow" => {
                _ = flow
                    .add("b", tag("b"))
                    .after(app.queue.workflow("x").add("a", tag("a")).id());
            }
            "earlier jobs" => _ = first.after_end(own),
            "queue name" => _ = flow.add("b", tag("b")).after(own).queue("no name"),
            _ => flow = flow.deadline(Duration::MAX),
        }
        let error = flow.enqueue().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(app.test.enqueued::<Tag>().is_empty());
    assert_eq!(
        app.queue
            .workflows(PageRequest::first(9))
            .await
            .unwrap()
            .items,
        []
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_a_part_and_a_callback_know_their_workflow_and_a_member_has_none() {
    let app = App::new(|name, cx| async move {
        if name == "split" {
            cx.batch()?.enqueue(tag("part")).await?;
        }
        cx.state::<App>()?.note(&cx.workflow()?.id().to_string());
        Ok(())
    });
    let mut flow = app.queue.workflow("w").on_end(tag("end"));
    flow.add("split", tag("split"));
    let id = flow.enqueue().await.unwrap().id();
    app.queue
        .batch("b")
        .enqueue_all([tag("member")])
        .await
        .unwrap();
    app.drain().await;

    assert_eq!(app.count(&id.to_string()), 3);
    let error = &app.test.dead_letters()[0].error;
    assert!(error.contains("belongs to no workflow"), "{error}");
}
