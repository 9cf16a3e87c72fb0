//! Batches whose records are damaged, or go away while they are in use.

use goqueue_core::{
    Error, JobId, JobStatus,
    dead_letter::DeadReason,
    driver::{PageRequest, WriteCondition},
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    old_records::{envelope, new_id, push, store},
    *,
};
use crate::meddling::{Moment, edit, meddled, records, set};

async fn lose_heads(queue: &Queue) {
    for head in records(queue, "batchhead").await {
        set(queue, "batchhead", head.key.id, None).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_workflow_that_is_lost_during_its_first_push_releases_no_later_job() {
    let app = App::succeeding();
    let other = app.queue.clone();
    let lose = async move { lose_heads(&other).await };
    let mut flow = meddled(&app.queue, Moment::AfterPush, lose).workflow("w");
    let first = flow.add("a", tag("a")).id();
    flow.add("b", tag("b")).after(first);
    let flow = flow.enqueue().await.unwrap();
    app.drain_after(MINUTE).await;
    assert_eq!(app.notes(), "a");
    let status = flow.status().await;
    assert!(matches!(status, Err(Error::UnknownBatch { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_job_cannot_add_to_a_batch_or_workflow_that_is_gone() {
    let app = App::new(|_, cx| async move {
        let (app, batch) = (cx.state::<App>()?, cx.batch()?);
        lose_heads(&app.queue).await;
        match batch.enqueue(tag("added")).await {
            Err(Error::UnknownBatch { .. }) => app.note("unknown"),
            Err(Error::BatchClosed(_)) => app.note("closed"),
            other => app.note(&format!("{other:?}")),
        }
        Ok(())
    });
    app.queue.batch("b").enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    let mut flow = app.queue.workflow("w");
    flow.add("b", tag("b"));
    flow.enqueue().await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "a unknown b closed");
    assert!(app.test.enqueued::<Tag>().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_deleted_during_its_cancellation_is_not_cancelled() {
    let app = App::succeeding();
    let batch = app.queue.batch("b").enqueue_all([tag("a")]);
    let (id, other) = (batch.await.unwrap().id(), app.queue.clone());
    let moment = Moment::BeforeWrite("batchtimer", "");
    let queue = meddled(&app.queue, moment, async move {
        set(&other, "batchhead", id.to_string(), None).await;
    });
    assert!(!queue.batch_by_id(id).cancel().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_workflow_that_is_no_longer_kept_is_gone() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w").keep(MINUTE);
    flow.add("a", tag("a"));
    let flow = flow.enqueue().await.unwrap();
    let job = app.queue.job("default", flow.jobs().await.unwrap()[0].id);
    app.drain().await;
    app.drain_after(DAY).await;
    flow.status().await.unwrap_err();
    assert_eq!(job.status().await.unwrap(), JobStatus::Gone);
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_damaged_batch_fails_at_once() {
    let app = App::succeeding();
    let batch = app.queue.batch("b").enqueue_all([tag("a")]).await.unwrap();
    let id = batch.id().to_string();
    edit(&app.queue, "batchhead", id, "dependents", json!("x?x")).await;
    let waited = timeout(SECOND, batch.wait(DAY)).await.unwrap();
    assert!(matches!(waited, Err(Error::Record { .. })), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_list_leaves_out_the_workflows_whose_graph_is_lost_or_damaged() {
    let (app, mut ids) = (App::succeeding(), Vec::new());
    let queue = &app.queue;
    for _ in 0..3 {
        let mut flow = queue.workflow("w");
        flow.add("a", tag("a"));
        let id = flow.enqueue().await.unwrap().id();
        // As for a workflow that is too large for that.
        edit(queue, "batchhead", id.to_string(), "shape", Value::Null).await;
        ids.push(id);
    }
    let graph = |at: usize| format!("{}/graph", ids[at]);
    set(queue, "batchjob", graph(0), None).await;
    edit(queue, "batchjob", graph(1), "text", json!("[")).await;
    let listed = queue.workflows(PageRequest::first(9)).await.unwrap().items;
    assert_eq!(Vec::from_iter(listed.iter().map(|one| one.id)), [ids[2]]);
}

#[tokio::test(start_paused = true)]
async fn a_packed_batch_that_cannot_be_decoded_becomes_a_dead_letter() {
    let app = App::succeeding();
    let start = app.queue.batch("b").into_job([tag("a")]).unwrap();
    let mut job = app.queue.enqueue(start).into_new_job().unwrap();
    let mut body: Value = serde_json::from_slice(&job.body).unwrap();
    body["payload"] = json!(7);
    job.body = body.to_string().into();
    app.queue.driver().push(vec![job]).await.unwrap();
    app.drain().await;
    assert_eq!(app.test.dead_letters()[0].reason, DeadReason::Undecodable);
}

#[tokio::test(start_paused = true)]
async fn an_added_member_that_starts_during_the_deletion_leaves_no_choice() {
    let (app, id, number) = (App::succeeding(), new_id(), 1_u64 << 40);
    let head = json!({ "kind": "batch", "state": "failed", "added": 1, "is_deleted": true });
    store(&app, id, head).await;
    let role = json!({ "member": number });
    let mut job = envelope(JobId::new(), id, role, "late", Duration::ZERO);
    job["member_of"]["copy"] = json!({ "key": "0-a-1", "token": number });
    push(&app, &job, Duration::ZERO).await;
    app.drain().await;
    assert_eq!(app.notes(), "late");
    assert!(records(&app.queue, "batchcopy").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_batch_with_more_choices_than_one_deletion_takes_leaves_none() {
    let app = App::succeeding();
    let batch = app.queue.batch("b").key("k").keep(MINUTE);
    let batch = batch.enqueue_all([tag("a")]).await.unwrap();
    app.drain().await;
    let choice = records(&app.queue, "batchcopy").await.remove(0);
    let more = (0..20_200).map(|at| {
        let mut more = choice.clone();
        more.key.id = format!("{}{at}", choice.key.id);
        more.condition = WriteCondition::Always;
        more
    });
    for chunk in Vec::from_iter(more).chunks(100) {
        let store = app.queue.state_store().unwrap();
        store.write(chunk.to_vec()).await.unwrap();
    }
    app.drain_after(DAY).await;
    app.drain_after(MINUTE).await;
    batch.status().await.unwrap_err();
    assert!(records(&app.queue, "batchcopy").await.is_empty());
}
