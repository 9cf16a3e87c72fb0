//! Cancelling, retrying and scheduling batches and workflows.

use goqueue_core::{
    BatchState::*,
    Error, JobError, Schedule,
    driver::{JobState, PageRequest},
    schedule::Overlap,
    state::{Cancelled as Answer, JobStatus},
};
use tokio::time::sleep;

use super::*;
use crate::wrap::{Faults, Op};

#[tokio::test(start_paused = true)]
async fn a_packed_batch_can_be_cancelled_before_it_is_unpacked() {
    for is_committed in [true, false] {
        let app = App::succeeding();
        let mut flow = app.queue.workflow("w").on_end(tag("end"));
        flow.add("a", tag("a"));
        let batch = app.queue.batch("b").on_end(tag("end"));
        let mut starts = vec![
            flow.into_job().unwrap(),
            batch.into_job([tag("a")]).unwrap(),
        ];
        let flow = app.queue.workflow_by_id(starts[0].id());
        let batch = app.queue.batch_by_id(starts[1].id());
        if is_committed {
            app.queue.enqueue_all(starts.drain(..)).await.unwrap();
        }
        assert!(flow.cancel().await.unwrap() && batch.cancel().await.unwrap());
        app.queue.enqueue_all(starts).await.unwrap();
        app.drain().await;
        assert_eq!(app.notes(), "end end");
        assert_eq!(counts(flow.status().await), (Cancelled, [0, 0, 1, 0]));
        assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 1, 0]));
        let unknown = "0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e".parse().unwrap();
        let refused = app.queue.batch_by_id(unknown).cancel().await;
        assert!(matches!(refused, Err(Error::UnknownBatch { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn the_dead_letter_of_a_cancelled_workflow_stays() {
    let app = App::new(|_, _| async { Err(JobError::permanent("bad")) });
    let mut flow = app.queue.workflow("w");
    flow.add("a", tag("a"));
    flow.add("late", tag("late")).delay(DAY);
    let flow = flow.enqueue().await.unwrap();
    app.drain().await;
    flow.cancel().await.unwrap();
    let (inspect, name) = (
        app.queue.inspect().unwrap(),
        QueueName::new("default").unwrap(),
    );
    let refused = inspect.requeue_dead(&name, Selection::All).await;
    assert!(matches!(refused, Err(Error::CancelledBatch(_))));
    app.queue.enqueue(tag("plain")).await.unwrap();
    app.drain().await;
    app.retry_dead().await;
    // The driver does not refuse, as for a retry that was checked just before the cancellation.
    let driver = app.queue.driver().inspect().unwrap();
    assert_eq!(driver.requeue_dead(&name, Selection::All).await.unwrap(), 2);
    app.drain().await;
    assert_eq!(app.notes(), "a plain plain plain");
    assert_eq!(app.test.dead_letters().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_another_is_cancelled_by_its_id() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w");
    let first = flow.add("a", tag("a")).id();
    let second = flow.add("b", tag("b")).after(first).tracked(DAY).id();
    flow.add("c", tag("c")).after(second);
    let flow = flow.enqueue().await.unwrap();
    let id = flow.jobs().await.unwrap()[1].id;
    assert_eq!(
        app.queue.job("other", id).cancel().await.unwrap(),
        Answer::Gone
    );
    let job = app.queue.job("default", id);
    assert_eq!(job.status().await.unwrap(), JobStatus::Waiting);
    assert_eq!(job.cancel().await.unwrap(), Answer::Cancelled);
    assert_eq!(job.status().await.unwrap(), JobStatus::Cancelled);
    app.drain().await;
    assert_eq!(app.notes(), "a");
    assert_eq!(counts(flow.status().await), (Failed, [1, 0, 1, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_during_its_push_never_runs() {
    for is_worker_lost in [false, true] {
        let app = App::succeeding();
        let late = || app.queue.enqueue(tag("b")).unique_key("k");
        let mut flow = app.queue.workflow("w");
        let first = flow.add("a", tag("a")).id();
        flow.add("b", late().delay(70 * DAY)).after(first);
        let id = flow.enqueue().await.unwrap().jobs().await.unwrap()[1].id;
        let (queue, faults) = app.faulty();
        faults.slow(Op::Push, 2 * SECOND);
        let worker = tokio::spawn(app.worker(&queue).build().unwrap().run());
        sleep(SECOND).await;
        let answer = app.queue.job("default", id).cancel().await.unwrap();
        assert_eq!(answer, Answer::Cancelled);
        if is_worker_lost {
            faults.lose(Op::Push, 1);
        }
        sleep(2 * SECOND).await;
        worker.abort();
        let is_key_kept = late().await.unwrap().is_duplicate();
        assert_eq!(is_key_kept, is_worker_lost);
        for _ in 0..8 {
            app.drain_after(10 * DAY).await;
        }
        assert_eq!(app.count("b"), usize::from(!is_key_kept));
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_runs_one_batch_at_a_time() {
    for overlap in [Overlap::Skip, Overlap::Queue] {
        let app = App::new(|_, _| async {
            sleep(25 * SECOND).await;
            Ok(())
        });
        let (queue, schedule) = (
            app.queue.clone(),
            Schedule::every(10 * SECOND).overlap(overlap),
        );
        let start = move |_| queue.batch("b").into_job([tag("a")]).unwrap();
        let worker = app
            .worker(&app.queue)
            .concurrency(10)
            .schedule("import", schedule, start);
        worker
            .build()
            .unwrap()
            .run_until(sleep(2 * MINUTE))
            .await
            .unwrap();
        let batches = app
            .queue
            .batches(PageRequest::first(99))
            .await
            .unwrap()
            .items;
        assert!(batches.len() >= 3, "{batches:?}");
        for pair in batches.windows(2) {
            assert!(pair[1].ended_at.unwrap() <= pair[0].created_at, "{pair:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_workflow_is_waiting_until_its_push_succeeds() {
    let app = App::succeeding();
    let (queue, faults) = app.faulty();
    faults.fail(crate::wrap::Op::Push, 1);
    let mut flow = queue.workflow("w");
    flow.add("a", tag("a"));
    let flow = flow.enqueue().await.unwrap();
    let job = app.queue.job("default", flow.jobs().await.unwrap()[0].id);
    assert!(job.info().await.unwrap().is_none());
    assert_eq!(
        job.status().await.unwrap(),
        goqueue_core::JobStatus::Waiting
    );
    app.drain_after(2 * MINUTE).await;
    assert_eq!(job.status().await.unwrap(), goqueue_core::JobStatus::Gone);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_member_of_a_cancelled_batch_has_the_status_cancelled() {
    let app = App::succeeding();
    let member = app.queue.enqueue(tag("a")).delay(DAY);
    let batch = app.queue.batch("b").enqueue_all([member]).await.unwrap();
    let (name, page) = (QueueName::new("default").unwrap(), PageRequest::first(1));
    let inspect = app.queue.inspect().unwrap();
    let jobs = inspect
        .peek(&name, JobState::Scheduled, page)
        .await
        .unwrap();
    let job = app.queue.job("default", jobs.items[0].id);
    assert_eq!(job.status().await.unwrap(), JobStatus::Waiting);
    batch.cancel().await.unwrap();
    app.drain_after(MINUTE).await;
    assert_eq!(job.status().await.unwrap(), JobStatus::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_batch_outlasts_its_keep_for_a_member_whose_worker_was_lost() {
    let app = App::succeeding();
    let members = [0, 2].map(|after| app.queue.enqueue(tag("a")).delay(SECOND * after));
    let batch = app.queue.batch("b").keep(SECOND);
    let batch = batch.enqueue_all(members).await.unwrap();
    let (queue, faults) = app.faulty();
    faults.slow(Op::Settle, DAY);
    let lost = tokio::spawn(app.worker(&queue).lease(MINUTE).build().unwrap().run());
    tokio::time::sleep(SECOND).await;
    faults.cut().await;
    lost.abort();
    assert_eq!(batch.status().await.unwrap().succeeded, 1);
    batch.cancel().await.unwrap();
    tokio::spawn(app.worker(&app.queue).build().unwrap().run());
    tokio::time::sleep(10 * MINUTE).await;
    assert_eq!(app.notes(), "a");
    assert!(batch.status().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_workflow_removes_its_jobs_from_all_their_queues() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w");
    for (name, queue) in [("a", "one"), ("b", "one"), ("c", "two")] {
        flow.add(name, tag(name)).queue(queue);
    }
    assert!(flow.enqueue().await.unwrap().cancel().await.unwrap());
    assert!(app.test.enqueued::<Tag>().is_empty());
}

#[tokio::test(start_paused = true)]
async fn without_lookups_erase_takes_the_data_of_a_cancelled_workflow_and_its_fan_out() {
    let app = App::new(|name, cx| async move {
        match &*name {
            "split" => drop(cx.batch()?.enqueue(tag("part")).await?),
            _ => cx.output(&"secret")?,
        }
        Ok(())
    });
    let blind = app.blind();
    let mut flow = blind.workflow("w").tag("user:7");
    let split = flow.add("split", tag("split")).id();
    flow.add("late", tag("late")).after(split).delay(MINUTE);
    let flow = flow.enqueue().await.unwrap();
    app.drain_on(&blind).await;
    assert!(flow.cancel().await.unwrap());
    app.test.advance(2 * MINUTE);
    app.drain_on(&blind).await;

    let erased = blind.erase("user:7").await.unwrap();
    assert_eq!((erased.workflows, erased.has_live()), (1, false));
    assert!(
        crate::meddling::records(&app.queue, "batchoutput")
            .await
            .is_empty()
    );
    flow.status().await.unwrap_err();
}

/// A transaction that the memory driver cannot use.
struct Foreign;

#[goqueue_core::async_trait]
impl goqueue_core::transaction::SqlClient for Foreign {
    async fn run(
        &mut self,
        _: goqueue_core::transaction::Statement,
    ) -> Result<Vec<String>, goqueue_core::BoxError> {
        Err("no database".into())
    }
}

#[tokio::test(start_paused = true)]
async fn cancel_in_refuses_a_waiting_job_of_a_workflow_whose_head_lacks_its_dependencies() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w");
    let first = flow.add("a", tag("a")).id();
    flow.add("b", tag("b")).after(first);
    let flow = flow.enqueue().await.unwrap();
    // As for a workflow that is too large for that.
    let (id, none) = (flow.id().to_string(), serde_json::Value::Null);
    crate::meddling::edit(&app.queue, "batchhead", id, "shape", none).await;

    for (job, waits) in flow.jobs().await.unwrap().iter().zip([false, true]) {
        let job = app.queue.job("default", job.id);
        let error = job.cancel_in(&mut Foreign).await.unwrap_err().to_string();
        assert_eq!(error.contains("waits in its workflow"), waits, "{error}");
    }
}
