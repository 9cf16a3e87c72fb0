//! Jobs that fail until their cause is fixed, alone and in batches and workflows.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

use goqueue_core::{
    Batch, Handler, Job, JobContext, JobError, JobResult, Queue, Worker, WorkerBuilder, Workflow,
    driver::{Record, RecordKey, RecordWrite, WriteCondition},
    history::Period,
    limit::Limit,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) const HOSTILE: &str =
    "</title></svg><script>alert()</script> <img src=x>\" onmouseover=\"x\u{202e}";

#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Succeed,
    Fail(String),
    /// Fans out into one job that fails.
    Split,
    /// Runs until its worker stops.
    Hold,
}

struct IsFixed(bool);

impl Job for Task {
    const NAME: &'static str = "shop.task";
    const QUEUE: &'static str = "orders";
}

impl Handler for Task {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::Fail(error) if !cx.state::<IsFixed>()?.0 => {
                return Err(JobError::permanent(error));
            }
            Self::Split => _ = cx.batch()?.enqueue(fail("bad part")).await?,
            Self::Hold => std::future::pending().await,
            Self::Succeed | Self::Fail(_) => {}
        }
        Ok(())
    }
}

pub(crate) fn fail(error: &str) -> Task {
    Task::Fail(error.into())
}

pub(crate) fn worker(queue: &Queue, is_fixed: bool) -> WorkerBuilder {
    let worker = Worker::builder(queue).only_registered().register::<Task>();
    worker.state(IsFixed(is_fixed))
}

pub(crate) async fn work(queue: &Queue, is_fixed: bool) {
    worker(queue, is_fixed)
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
}

/// Runs a workflow of four jobs. It has the name of its second job, which the third needs.
pub(crate) async fn order(queue: &Queue, name: &str, second: Task) -> Workflow {
    let mut flow = queue.workflow(name);
    let first = flow.add("reserve", Task::Succeed).id();
    let second = flow.add(name, second).after(first).id();
    flow.add("ship", Task::Succeed).after(first).after(second);
    flow.add("audit", Task::Succeed).after_end(second);
    let flow = flow.enqueue().await.unwrap();
    work(queue, false).await;
    flow
}

/// Runs a batch with a job that succeeds, one that dies, and one that no worker takes.
pub(crate) async fn import(queue: &Queue, name: &str) -> Batch {
    let jobs = [
        (Task::Succeed, "orders"),
        (fail(name), "orders"),
        (Task::Succeed, "unserved"),
    ];
    let jobs = jobs.map(|(job, to)| queue.enqueue(job).queue(to));
    let batch = queue.batch(name).enqueue_all(jobs).await.unwrap();
    work(queue, false).await;
    batch
}

/// Stores [`HOSTILE`] with a long word wherever text fits, and returns links to the pages that show
/// it.
pub(crate) async fn hostile(queue: &Queue) -> Vec<String> {
    let text = format!("{HOSTILE}{}", "W".repeat(150));
    let error = format!("password=hunter2 {text}");
    let flow = order(queue, &text, fail(&error)).await.id();
    let batch = import(queue, &text).await.id();
    let name = String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
    let mut links = vec![
        "?view=workflows".into(),
        "?view=batches".into(),
        "?view=failures".into(),
        "?view=limits".into(),
        "?view=history".into(),
        format!("?view=workflows&id={flow}&done={name}"),
        format!("?view=batches&id={batch}"),
    ];
    // No worker reports such names, but another program can write the record.
    let times = json!({ "min": 0, "max": u64::MAX, "counts": [u64::MAX, 1] });
    let runs = json!({ "succeeded": u64::MAX, "dead": u64::MAX, "wait": times, "duration": times });
    let record = json!({ "queues": { "orders": { &text: runs }, &text: { &text: runs } } });
    for period in Period::ALL {
        let at = queue.history(*period).await.unwrap().points[20].at;
        let key = RecordKey::new("history", format!("{period}:{at}"));
        store(queue, key, &record).await;
        links.push(format!("?view=history&period={period}&name={name}"));
    }
    let limit = Limit::new(["cards"]).concurrency(3);
    queue.set_limit("stripe", limit).await.unwrap();
    let holder = json!({
        "id": 1, "host": text, "process": 1, "permits": 1, "until": u64::MAX, "starts": 0, "starts_until": 0,
    });
    store(
        queue,
        RecordKey::new("permits", "stripe"),
        &json!({ "holders": [holder] }),
    )
    .await;
    links
}

async fn store(queue: &Queue, key: RecordKey, value: &Value) {
    let record = Some(Record::new(value.to_string()));
    let write = RecordWrite::new(key, WriteCondition::Always, record);
    let store = queue.state_store().unwrap();
    store.write(vec![write]).await.unwrap();
}
