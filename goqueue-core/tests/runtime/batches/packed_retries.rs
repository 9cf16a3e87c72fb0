//! The retry of a dead job brings its packed job back, and the other way round.

use goqueue_core::{
    Batch, BatchState::*, JobError, JobId, JobStatus, Workflow, batch::BatchStart,
    driver::JobState, queue::Enqueue, select::State::Dead,
};

use super::{
    intercepting::{Call, at, failing, outage, refusal},
    lost_records::lose_heads,
    packed::{app, enqueue, go, is_waiting},
    *,
};
use crate::{meddling::set, warnings::Warnings};

/// Returns a batch whose only member has died and would now succeed, and its packed job.
async fn failed(app: &App, options: fn(Enqueue) -> Enqueue) -> (Batch, JobId) {
    let start = app.queue.batch("b").into_job([tag("b")]).unwrap();
    let batch = app.queue.batch_by_id(start.id());
    let id = options(app.queue.enqueue(start)).await.unwrap().id();
    app.drain().await;
    assert_eq!(counts(batch.status().await), (Failed, [0, 1, 0, 0]));

    app.note("fixed");
    (batch, id)
}

/// Unlike `is_waiting`, this accepts a packed job that has come back without its payload.
async fn is_back(app: &App, id: JobId) -> bool {
    app.queue.job("default", id).info().await.unwrap().is_some()
}

async fn retry(queue: &Queue) -> goqueue_core::Result<u64> {
    let name = QueueName::new("default")?;
    queue.inspect()?.requeue_dead(&name, Selection::All).await
}

#[tokio::test(start_paused = true)]
async fn it_comes_back_while_its_own_unique_for_still_holds_its_key() {
    let app = app();
    let (batch, id) = failed(&app, |job| job.unique_key("k").unique_for(DAY)).await;

    assert_eq!(retry(&app.queue).await.unwrap(), 1);
    assert!(is_back(&app, id).await);
    let other = app.queue.enqueue(tag("other")).unique_key("k");
    assert!(other.await.unwrap().is_duplicate());

    app.drain().await;
    assert_eq!(counts(batch.status().await), (Succeeded, [1, 0, 0, 0]));
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn it_stays_away_if_the_batch_succeeds_or_is_lost_before_the_retry_returns() {
    for is_lost in [false, true] {
        let (app, (warnings, _guard)) = (app(), Warnings::collect());
        failed(&app, |job| job).await;

        let other = app.clone();
        let queue = at(&app.queue, Call::Requeued, async move {
            other.drain().await;
            if is_lost {
                lose_heads(&other.queue).await;
            }
        });
        warnings.0.lock().clear();
        assert_eq!(retry(&queue).await.unwrap(), 1);
        assert_eq!((app.count("b"), is_waiting(&app)), (2, false));
        assert_eq!(*warnings.0.lock(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn it_stays_away_if_the_batch_has_expired() {
    let app = app();
    let idle = app.queue.enqueue(tag("idle")).queue("idle");
    let batch = app.queue.batch("b").deadline(10 * MINUTE);
    let start = batch.into_job([app.queue.enqueue(tag("b")), idle]).unwrap();
    let id = app.queue.enqueue(start).await.unwrap().id();
    app.drain().await;
    app.drain_after(20 * MINUTE).await;

    assert_eq!(retry(&app.queue).await.unwrap(), 1);
    assert!(!is_back(&app, id).await);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_stays_if_its_retry_cannot_be_noted() {
    for has_lookups in [true, false] {
        let app = app();
        failed(&app, |job| job).await;
        app.test.advance(SECOND);
        let queue = if has_lookups {
            app.queue.clone()
        } else {
            app.blind()
        };

        let queue = failing(&queue, Call::Write("batchhead"), 1, refusal);
        let error = retry(&queue).await.unwrap_err().to_string();
        assert!(error.contains("permission denied"), "{error}");
        assert_eq!(app.test.dead_letters().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_in_a_running_batch_does_not_wake_it() {
    let app = app();
    let start = app.queue.batch("b").into_job([tag("a"), tag("b")]).unwrap();
    let id = app.queue.enqueue(start).await.unwrap().id();
    app.drain().await;

    assert_eq!(retry(&app.queue).await.unwrap(), 1);
    let info = app.queue.job("default", id).info().await.unwrap();
    assert_eq!(info.unwrap().state, JobState::Scheduled);
}

#[tokio::test(start_paused = true)]
async fn a_retry_brings_back_the_job_that_has_created_the_batch_and_none_that_has_joined_it() {
    let app = app();
    let (_, first) = enqueue(&app.queue, Some("7")).await;
    go(&app).await;
    let (_, joined) = enqueue(&app.queue, Some("7")).await;
    app.drain().await;
    assert!(matches!(
        joined.status().await.unwrap(),
        JobStatus::Dead { .. }
    ));

    assert_eq!(retry(&app.queue).await.unwrap(), 1);
    assert!(first.info().await.unwrap().is_some());
    assert!(joined.info().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_retried_job_does_not_wait_for_the_turn_of_a_packed_job_that_is_gone() {
    let app = app();
    let (batch, id) = failed(&app, |job| job.ordering_key("k")).await;
    assert_eq!(retry(&app.queue).await.unwrap(), 1);

    // As another tool would, which tells the batch nothing.
    let (inspect, name) = (app.queue.driver().inspect(), QueueName::new("default"));
    inspect.unwrap().remove(&name.unwrap(), id).await.unwrap();
    app.drain().await;
    assert_eq!(counts(batch.status().await), (Succeeded, [1, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn on_end_does_not_wait_for_a_packed_job_that_a_retry_has_brought_back() {
    let app = app();
    let end = app.queue.enqueue(tag("end")).queue("other");
    let start = app.queue.batch("b").on_end(end).into_job([tag("b")]);
    let job = app.queue.enqueue(start.unwrap()).unique_key("k");
    let id = job.await.unwrap().id();
    app.drain().await;
    assert_eq!(retry(&app.queue).await.unwrap(), 1);

    let began = tokio::time::Instant::now();
    app.drain_queue("other").await;
    assert!(began.elapsed() < SECOND);
    assert_eq!((&*app.notes(), is_back(&app, id).await), ("b end", true));
}

/// Runs a workflow around a packed one until both have failed. `b` dies in the default queue, and
/// as a part in another queue.
async fn failed_inside() -> (App, Workflow) {
    let app = App::new(|name, cx| async move {
        match &*name {
            "split" => {
                let part = cx.queue_handle().enqueue(tag("b")).queue("other");
                cx.batch()?.enqueue(part).await?;
            }
            _ if cx.state::<App>()?.count("fixed") == 0 => return Err(JobError::permanent("no")),
            _ => {}
        }
        Ok(())
    });
    let mut inner = app.queue.workflow("inner");
    inner.add("b", tag("b"));
    inner.add("split", tag("split"));
    let mut outer = app.queue.workflow("outer");
    outer.add("inner", inner.into_job().unwrap());
    let outer = outer.enqueue().await.unwrap();

    for queue in ["default", "other", "default"] {
        app.drain_queue(queue).await;
    }
    assert_eq!(counts(outer.status().await), (Failed, [0, 1, 0, 0]));
    app.note("fixed");
    (app, outer)
}

async fn retry_packed_job(app: &App) {
    let letter = app.queue.jobs().state(Dead).name(BatchStart::NAME);
    assert_eq!(letter.retry().await.unwrap().done, 1);
}

#[tokio::test(start_paused = true)]
async fn its_retry_requeues_the_dead_jobs_and_parts_in_all_queues() {
    let (app, outer) = failed_inside().await;
    retry_packed_job(&app).await;

    for queue in ["default", "other", "default"] {
        app.drain_queue(queue).await;
    }
    assert_eq!(counts(outer.status().await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!((app.count("b"), app.count("split")), (4, 1));
}

/// A worker may reserve the packed job just as another one ends it in place.
#[tokio::test(start_paused = true)]
async fn only_a_retry_makes_it_requeue_the_dead_jobs() {
    let (app, outer) = failed_inside().await;
    let letters = app.queue.jobs().state(Dead).name(BatchStart::NAME);
    let packed = letters.list().next().await.unwrap().unwrap();
    let packed = Selection::Ids(vec![packed.id()]);

    // The driver alone delivers it again, and tells the batch nothing.
    let (backend, name) = (app.queue.driver().inspect(), QueueName::new("default"));
    let (backend, name) = (backend.unwrap(), name.unwrap());
    assert_eq!(backend.requeue_dead(&name, packed).await.unwrap(), 1);
    for queue in ["default", "other", "default"] {
        app.drain_queue(queue).await;
    }

    assert_eq!((app.count("b"), app.test.dead_letters().len()), (2, 3));
    assert_eq!(outer.status().await.unwrap().state, Failed);
}

#[tokio::test(start_paused = true)]
async fn its_retry_together_with_a_dead_job_runs_each_dead_job_once() {
    let (app, outer) = failed_inside().await;
    app.notes.lock().retain(|note| note != "fixed");
    assert_eq!(retry(&app.queue).await.unwrap(), 2);

    for queue in ["default", "other", "default", "other", "default"] {
        app.drain_queue(queue).await;
    }
    assert_eq!((app.count("b"), app.test.dead_letters().len()), (4, 3));
    assert_eq!(outer.status().await.unwrap().state, Failed);
}

#[tokio::test(start_paused = true)]
async fn its_retry_outlasts_an_outage_while_it_requeues_the_dead_jobs() {
    let (app, outer) = failed_inside().await;
    retry_packed_job(&app).await;

    app.drain_on(&failing(&app.queue, Call::Requeue, 1, outage))
        .await;
    let worker = app.worker(&app.queue).queue("other", 1).queue("default", 1);
    app.test.run_for_with(5 * MINUTE, worker).await.unwrap();
    assert_eq!(counts(outer.status().await), (Succeeded, [1, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn its_retry_requeues_the_dead_jobs_although_a_fan_out_is_lost() {
    let (app, _) = failed_inside().await;
    for head in crate::meddling::records(&app.queue, "batchhead").await {
        let text = String::from_utf8_lossy(&head.record.unwrap().value).into_owned();
        if text.contains("inner: split") {
            set(&app.queue, "batchhead", head.key.id, None).await;
        }
    }
    retry_packed_job(&app).await;

    app.drain().await;
    assert_eq!(app.count("b"), 3);
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_job_that_has_joined_the_batch_requeues_its_dead_jobs() {
    let app = app();
    let mut outer = Vec::new();
    for name in ["first", "second"] {
        let batch = app.queue.batch("inner").key("k");
        let inner = batch.into_job([app.queue.enqueue(tag("b")).queue("other")]);
        let mut flow = app.queue.workflow(name);
        flow.add(
            "inner",
            app.queue.enqueue(inner.unwrap()).queue("default").tag(name),
        );
        outer.push(flow.enqueue().await.unwrap());
        app.drain().await;
    }
    app.drain_queue("other").await;
    app.drain().await;
    assert_eq!(
        (app.count("b"), outer[1].status().await.unwrap().state),
        (1, Failed)
    );

    app.note("fixed");
    let second = app.queue.jobs().state(Dead).tag("second");
    assert_eq!(second.retry().await.unwrap().done, 1);
    for queue in ["default", "other", "default"] {
        app.drain_queue(queue).await;
    }
    assert_eq!(
        (app.count("b"), outer[1].status().await.unwrap().state),
        (2, Succeeded)
    );
}
