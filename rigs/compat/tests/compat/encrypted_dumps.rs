//! With a key, no dump of any backend has a value, an error or a log line of a job. The same run without one shows that the
//! search would find them.

use std::time::Duration;

use goqueue::{
    JobLogs, Schedule,
    codec::Keys,
    mysql::sqlx::{Connection, PgConnection},
    prelude::*,
};
use goqueue_compat::{Backend, Store, scenario};
use serde::{Deserialize, Serialize};
use tracing_subscriber::prelude::*;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// A queue that no worker serves.
const IDLE: &str = "idle";

/// Each is stored with `marker-` before it.
const PLACES: [&str; 22] = [
    "waiting", "many", "dead", "step", "signal", "result", "output", "progress", "schedule",
    "node", "passed", "fanned", "member", "callback", "packed", "error", "retry", "discard",
    "handled", "orphan", "broken", "inner",
];

fn marker(place: &str) -> String {
    format!("marker-{place}")
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "marked", queue = "busy", register = false)]
struct Marked(String);

fn marked(place: &str) -> Marked {
    Marked(marker(place))
}

impl Handler for Marked {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self.0.trim_start_matches("marker-") {
            "dead" => Err(JobError::permanent(marker("error"))),
            "retried" => Err(JobError::retry_in(DAY, marker("retry"))),
            "dropped" => Err(JobError::discard(marker("discard"))),
            "dying child" => Err(JobError::permanent(marker("orphan"))),
            "dying node" => Err(JobError::permanent(marker("broken"))),
            "dying member" => Err(JobError::permanent(marker("inner"))),
            "careful" => {
                let fails = async || Err::<(), _>(JobError::from(marker("handled")));
                let Err(error) = cx.step("fails", fails).await else {
                    panic!("the step has succeeded");
                };
                assert_eq!(error.message(), marker("handled"));
                let child = cx.call::<()>("dies", marked("dying child")).await;
                if let Err(error) = &child {
                    assert!(error.message().contains(&marker("orphan")), "{error}");
                    cx.sleep("stay", DAY).await?;
                }
                child
            }
            "parent" => {
                cx.step("step", async || Ok::<_, JobError>(marker("step")))
                    .await?;
                assert_eq!(cx.wait_for("signal", DAY).await?, Some(marker("signal")));
                cx.call::<String>("call", marked("child")).await?;
                cx.sleep("stay", DAY).await
            }
            "child" => cx.output(&marker("result")),
            "first" => {
                cx.batch()?.enqueue(marked("leaf")).await?;
                cx.output(&marker("passed"))
            }
            "leaf" => cx.output(&marker("fanned")),
            _ => {
                tracing::info!("{}", marker("log"));
                cx.progress(1, 2, marker("progress"));
                cx.output(&marker("output"))
            }
        }
    }
}

async fn fill(queue: &Queue) -> scenario::Result {
    let idle = |place| queue.enqueue(marked(place)).queue(IDLE);
    idle("waiting").await?;
    queue.enqueue_all([marked("many")]).queue(IDLE).await?;
    queue.signal("signal", marker("signal")).await?;
    queue
        .enqueue_all(["dead", "parent", "retried", "careful"].map(marked))
        .await?;
    queue.enqueue(marked("dropped")).tracked(DAY).await?;
    let mut failing = queue.workflow("failing");
    let _ = failing.add("only", marked("dying node"));
    failing.enqueue().await?;
    let packed = queue.batch("failing").into_job([marked("dying member")])?;
    queue.enqueue(packed).tracked(DAY).await?;
    queue
        .set_schedule("schedule", Schedule::every(9_999 * DAY), marked("schedule"))
        .await?;
    let batch = queue.batch("batch").on_end(marked("callback"));
    batch.enqueue_all([idle("member")]).await?;
    queue
        .enqueue(queue.batch("packed").key("k").into_job([idle("packed")])?)
        .await?;
    let mut workflow = queue.workflow("workflow");
    let first = workflow.add("first", marked("first")).id();
    let second = workflow.add("second", idle("second")).after(first).id();
    let _ = workflow.add("third", marked("node")).after(second);
    workflow.enqueue().await?;
    Ok(())
}

/// Returns the places whose markers are in the dump, and how many there are in all.
async fn found(
    backend: Backend,
    is_encrypted: bool,
) -> scenario::Result<(Vec<&'static str>, usize)> {
    let store = Store::with_state(backend).await?;
    let mut config = Config::from_toml(&store.settings())?;
    config.finished.keep = (!backend.is_sqs()).then_some(DAY);
    let plain = Queue::connect(&config).await?;
    let with = |keys| {
        if is_encrypted {
            plain.with_codec(keys)
        } else {
            plain.clone()
        }
    };
    let (old, new) = (
        with(Keys::new("old", [1; 32])),
        with(Keys::new("new", [2; 32]).also("old", [1; 32])),
    );
    // Once a program encrypts, a handle without keys can no longer enqueue.
    let mut tracked = vec![plain.enqueue(marked("tracked")).tracked(DAY).await?.id()];
    fill(&old).await?;
    let mut places = PLACES.to_vec();
    if !backend.is_sqs() {
        places.push("log");
    }
    if backend == Backend::Postgres {
        let mut connection = PgConnection::connect(plain.config().driver.expose()).await?;
        let mut tx = connection.begin().await?;
        new.enqueue_in(&mut tx, marked("committed"))
            .queue(IDLE)
            .await?;
        new.signal("other", marker("sent"))
            .store_in(&mut tx)
            .await?;
        tx.commit().await?;
        places.extend(["committed", "sent"]);
    }
    for queue in [&old, &new] {
        tracked.push(queue.enqueue(marked("tracked")).tracked(DAY).await?.id());
    }
    let worker = Worker::builder(&new).only_registered().register::<Marked>();
    worker.build()?.drain().await?;
    for id in tracked {
        assert_eq!(
            new.job("busy", id).result::<String>(Duration::ZERO).await?,
            marker("output")
        );
    }
    if !backend.is_sqs() {
        // Only the dying child was enqueued with the new key, by the worker.
        let usage = new.key_usage(DAY).await?;
        let letters = Vec::from_iter(usage.labels.values().map(|uses| uses.dead_letters));
        assert_eq!(
            (letters, usage.is_complete),
            (if is_encrypted { vec![1, 3] } else { vec![] }, true)
        );
    }
    plain.close().await?;

    let (dump, all) = (store.content().await?.to_lowercase(), places.len());
    places.retain(|place| {
        let hex = String::from_iter(marker(place).bytes().map(|byte| format!("{byte:02x}")));
        dump.contains(&marker(place)) || dump.contains(&hex)
    });
    Ok((places, all))
}

macro_rules! on {
    ($($test:ident: $backend:ident,)+) => {$(
        #[tokio::test]
        async fn $test() -> scenario::Result {
            let _ = tracing_subscriber::registry().with(JobLogs::new()).try_init();
            let runs = [false, true].map(|is_encrypted| found(Backend::$backend, is_encrypted));
            let [plain, encrypted] = runs;
            let ((plain, all), (encrypted, _)) = tokio::try_join!(plain, encrypted)?;
            assert_eq!((plain.len(), encrypted), (all, vec![]), "{plain:?}");
            Ok(())
        }
    )+};
}

on! {
    redis: Redis,
    mysql: Mysql,
    postgres: Postgres,
    sqlite: Sqlite,
    sqs: Sqs,
}
