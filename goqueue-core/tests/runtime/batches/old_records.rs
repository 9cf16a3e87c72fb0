//! Records in the form of 7ee8061, whose ids are random and whose heads know no waits.

use std::time::UNIX_EPOCH;

use goqueue_core::{
    BatchId,
    BatchState::*,
    JobId,
    driver::{NewJob, Record, RecordKey, RecordWrite, UniqueKey, WriteCondition},
    state::Cancelled as Answer,
};
use serde_json::{Value, json};

use super::{waits::pass_days, *};

const TWO_WEEKS: u64 = 14 * 24 * 3_600_000;

pub(super) fn envelope(
    id: JobId,
    batch: BatchId,
    role: Value,
    name: &str,
    delay: Duration,
) -> Value {
    let mut job = json!({
        "v": 1, "id": id, "name": "tag", "queue": "default", "payload": name, "enqueued_at": 1,
        "requires": ["batch"], "member_of": { "id": batch },
    });
    if let Some(at) = role.get("dependent") {
        job["member_of"]["copy"] = json!({ "key": format!("d{at}"), "token": 7 });
    }
    job["member_of"]["role"] = role;
    if !delay.is_zero() {
        job["delayed_for"] = json!(delay.as_millis() as u64);
    }
    job
}

pub(super) async fn push(app: &App, job: &Value, delay: Duration) {
    let unique = job["unique_key"].as_str().map(|key| UniqueKey {
        key: key.into(),
        hold: Duration::ZERO,
    });
    let job = NewJob {
        id: job["id"].as_str().unwrap().parse().unwrap(),
        queue: QueueName::new("default").unwrap(),
        body: job.to_string().into(),
        delay,
        ordering_key: None,
        unique,
    };
    app.queue.driver().push(vec![job]).await.unwrap();
}

pub(super) fn write(kind: &'static str, id: String, mut value: Value) -> RecordWrite {
    value["v"] = json!(1);
    let record = Some(Record::new(value.to_string()));
    RecordWrite::new(RecordKey::new(kind, id), WriteCondition::Absent, record)
}

/// Stores the head with these fields, the timer and the entry of the list.
pub(super) async fn store(app: &App, id: BatchId, fields: Value) {
    let store = app.queue.state_store().unwrap();
    let now = store.due(Vec::new(), Duration::ZERO).await.unwrap().now;
    let now = now.duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let mut head = json!({
        "kind": "workflow", "name": "old", "deadline": TWO_WEEKS, "keep": TWO_WEEKS, "parent": null, "state": "running",
        "created_at": now, "changed_at": now, "cancelled_at": null, "ended_at": null, "initial": 0, "is_sealed": true,
        "added": 0, "has_failure": false, "dependents": "xxx", "senders": [],
    });
    for (name, value) in fields.as_object().unwrap() {
        head[name] = value.clone();
    }
    let dependents = head["dependents"].as_str().unwrap().len();
    let owns = json!({ "kind": head["kind"], "dependents": dependents, "created_at": now });
    let timer = json!({ "batch": id, "owns": owns });
    let mut timer = write("batchtimer", format!("{:015}-1", now + TWO_WEEKS), timer);
    timer.wakes_in = Some(14 * DAY);
    let number = u128::from_str_radix(&id.to_string().replace('-', ""), 16).unwrap();
    let kind = if head["kind"] == "batch" {
        "batch"
    } else {
        "workflow"
    };
    let listed = write(kind, format!("{:032x}", !number), json!({ "id": id }));
    let head = write("batchhead", id.to_string(), head);
    store.write(vec![timer, listed, head]).await.unwrap();
}

pub(super) fn new_id() -> BatchId {
    JobId::new().to_string().parse().unwrap()
}

/// Stores a workflow in which `receipt` follows `bill`. Pushes `bill` if its mark is `q`.
pub(super) async fn workflow(
    app: &App,
    marks: &str,
    state: &str,
    delay: Duration,
) -> goqueue_core::Workflow {
    let (id, mut nodes, mut writes) = (new_id(), Vec::new(), Vec::new());
    let document = |part: &str, text: Value| {
        write(
            "batchjob",
            format!("{id}/{part}"),
            json!({ "parts": 1, "text": text.to_string() }),
        )
    };
    for (at, name, delay, after) in [
        (3, "bill", delay, vec![]),
        (4, "receipt", Duration::ZERO, vec![0]),
    ] {
        let job = envelope(JobId::new(), id, json!({ "dependent": at }), name, delay);
        if &marks[at - 3..at - 2] == "q" {
            push(app, &job, delay).await;
        }
        nodes.push(json!({ "name": name, "id": job["id"], "queue": "default", "after": after, "after_end": [] }));
        let stored =
            json!({ "envelope": job, "delay": delay.as_millis() as u64, "has_fixed_time": false });
        writes.push(document(&at.to_string(), stored));
    }
    writes.push(document("graph", nodes.into()));
    app.queue
        .state_store()
        .unwrap()
        .write(writes)
        .await
        .unwrap();
    store(
        app,
        id,
        json!({ "dependents": format!("xxx{marks}"), "state": state }),
    )
    .await;
    app.queue.workflow_by_id(id)
}

#[tokio::test(start_paused = true)]
async fn a_waiting_workflow_finishes() {
    for state in ["running", "expired"] {
        let app = App::succeeding();
        let flow = workflow(&app, "q-", state, 30 * DAY).await;
        pass_days(&app, 29).await;
        assert_eq!(flow.status().await.unwrap().state.as_str(), state);
        pass_days(&app, 2).await;
        assert_eq!(counts(flow.status().await), (Succeeded, [2, 0, 0, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_with_a_delayed_member_finishes() {
    for step in [1, 31] {
        let app = App::new(|_, cx| async move {
            assert_eq!(cx.batch()?.status().await?.state, Running);
            Ok(())
        });
        let id = new_id();
        store(&app, id, json!({ "kind": "batch", "initial": 1 })).await;
        push(
            &app,
            &envelope(JobId::new(), id, json!({ "member": 0 }), "a", 30 * DAY),
            30 * DAY,
        )
        .await;
        for _ in 0..31 / step {
            app.drain_after(DAY * step).await;
        }
        assert_eq!(
            counts(app.queue.batch_by_id(id).status().await),
            (Succeeded, [1, 0, 0, 0])
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_made_workflow_does_not_start() {
    for marks in ["--", "r-"] {
        let app = App::succeeding();
        let flow = workflow(&app, marks, "running", Duration::ZERO).await;
        pass_days(&app, 7).await;
        assert!(flow.status().await.unwrap().is_incomplete);
        pass_days(&app, 8).await;
        assert_eq!(counts(flow.status().await), (Cancelled, [0, 0, 2, 0]));
        assert_eq!(app.notes(), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_job_is_cancelled_by_its_id() {
    let app = App::succeeding();
    let flow = workflow(&app, "q-", "running", Duration::ZERO).await;
    let job = app.queue.job("default", flow.jobs().await.unwrap()[1].id);
    assert_eq!(job.cancel().await.unwrap(), Answer::Cancelled);
    app.drain().await;
    assert_eq!(app.notes(), "bill");
}

#[tokio::test(start_paused = true)]
async fn the_members_of_a_cancelled_batch_make_no_duplicates() {
    let (app, id, keys) = (App::succeeding(), new_id(), ["a", "b", "c", "d"]);
    let head = json!({ "kind": "batch", "initial": 4, "is_sealed": false, "cancelled_at": 1, "state": "cancelled" });
    store(&app, id, head).await;
    for (number, key) in keys.iter().enumerate() {
        let mut job = envelope(
            JobId::new(),
            id,
            json!({ "member": number }),
            "old",
            Duration::ZERO,
        );
        job["unique_key"] = json!(key);
        push(&app, &job, Duration::ZERO).await;
    }
    let rows = keys.map(|key| app.queue.enqueue(tag(key)).unique_key(key));
    app.queue.batch("b").enqueue_all(rows).await.unwrap();
    app.drain().await;
    assert_eq!(keys.map(|key| app.count(key)), [1; 4]);
    assert_eq!(app.count("old"), 0);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_worker_finds_planned_waits_in_the_deadline() {
    let app = App::succeeding();
    let job = app.queue.enqueue(tag("a")).delay(30 * DAY);
    let batch = app.queue.batch("b").enqueue_all([job]).await.unwrap();
    let key = RecordKey::new("batchhead", batch.id().to_string());
    let stored = app
        .queue
        .state_store()
        .unwrap()
        .read(vec![key])
        .await
        .unwrap();
    let head: Value = serde_json::from_slice(&stored[0].as_ref().unwrap().value).unwrap();
    let deadline = Duration::from_millis(head["deadline"].as_u64().unwrap());
    assert_eq!((&head["v"], deadline), (&json!(1), 44 * DAY));
}

#[tokio::test(start_paused = true)]
async fn marks_are_added_to_a_page_of_any_layout() {
    for old in [
        r#"{"v":1,"marks":"s","changed_at":1700000000000}"#,
        r#"{"changed_at":1700000000000,"marks":"s","v":1}"#,
        r#"{"changed_at":1700000000000,"later":"----","marks":"s---","v":1}"#,
    ] {
        let app = App::succeeding();
        let id: BatchId = JobId::new().to_string().parse().unwrap();
        store(&app, id, json!({ "kind": "batch", "initial": 3 })).await;
        let key = RecordKey::new("batchpage", format!("{id}/0"));
        let page = RecordWrite::new(key.clone(), WriteCondition::Absent, Some(Record::new(old)));
        let records = app.queue.state_store().unwrap();
        records.write(vec![page]).await.unwrap();
        for (number, marks) in [(2, "s-s-"), (1, "sss-")] {
            let role = json!({ "member": number });
            let job = envelope(JobId::new(), id, role, "member", Duration::ZERO);
            push(&app, &job, Duration::ZERO).await;
            app.drain().await;
            let page = records.read(vec![key.clone()]).await.unwrap().remove(0);
            let page: Value = serde_json::from_slice(&page.unwrap().value).unwrap();
            let mut expected: Value = serde_json::from_str(old).unwrap();
            expected["marks"] = marks.into();
            expected["changed_at"] = page["changed_at"].as_u64().unwrap().into();
            assert_eq!(page, expected);
        }
        let status = app.queue.batch_by_id(id).status().await;
        assert_eq!(counts(status), (Succeeded, [3, 0, 0, 0]));
    }
}
