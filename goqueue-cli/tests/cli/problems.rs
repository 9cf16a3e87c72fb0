//! What `queues` and `doctor` say about incidents, and `stop-run`.

use std::time::Duration;

use goqueue::{
    driver::{Record, RecordKey, RecordWrite, WriteCondition},
    log::{Consumer, Log, Message, NewMessage, TopicName},
    prelude::*,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{
    places::{Kind, Place, on_backends},
    program::PATIENCE,
};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mail.send", queue = "mail", register = false)]
enum Mail {
    Refused,
    HangingOnce,
}

impl Handler for Mail {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<mpsc::UnboundedSender<u32>>()?
            .send(cx.attempt())?;
        match self {
            Self::Refused => Err(JobError::retry_in(
                Duration::from_secs(600),
                "connection refused",
            )),
            Self::HangingOnce if cx.attempt() == 1 => std::future::pending().await,
            Self::HangingOnce => Ok(()),
        }
    }
}

/// Returns a worker, and the attempts that it starts.
fn worker(queue: &Queue) -> (Worker, mpsc::UnboundedReceiver<u32>) {
    let (started, attempts) = mpsc::unbounded_channel::<u32>();
    let worker = Worker::builder(queue).only_registered().register::<Mail>();
    let worker = worker
        .state(started)
        .retry(RetryPolicy::constant(Duration::ZERO));
    (worker.build().unwrap(), attempts)
}

async fn eventually(mut is_done: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_done().await {
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}

/// Returns what `doctor` has found for a check, which has to be a warning.
fn warning(place: &Place, check: &str) -> String {
    let answer: Value = serde_json::from_str(&place.run(&["doctor", "--json"]).stdout).unwrap();
    let mut findings = answer["findings"].as_array().unwrap().iter();
    let found = findings.find(|one| one["check"] == check && one["status"] == "warning");
    found.unwrap_or_else(|| panic!("{answer:#}")).to_string()
}

/// Stores the report of a worker for the queue `mail`, which has run these jobs for 13 minutes.
/// The report has no `slots_in_use`.
async fn report_worker(queue: &Queue, jobs: &[JobId], running: u64) {
    let now = queue.fleet().await.unwrap().read_at;
    let info = json!({
        "v": 1, "id": "w", "host": "web-1", "process": 7, "queues": ["mail"], "concurrency": 32, "running": running,
        "slots_in_use": running.min(32), "saturation": 1.0, "finished": 0, "failed": 0, "started_at": 0, "reported_at": now + 600_000,
        "jobs": Vec::from_iter(jobs.iter().map(|id| json!([id, 1, 600_000 + 780_000]))),
    });
    let record = Some(Record::new(info.to_string()));
    let write = RecordWrite::new(
        RecordKey::new("worker", "w"),
        WriteCondition::Always,
        record,
    );
    queue
        .state_store()
        .unwrap()
        .write(vec![write])
        .await
        .unwrap();
}

on_backends!(jobs_that_keep_failing_are_reported: listing, sqs_with_state);
async fn jobs_that_keep_failing_are_reported(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    queue
        .enqueue_all((0..6).map(|_| Mail::Refused))
        .await
        .unwrap();
    let healthy = place.run(&["doctor"]).code;
    worker(&queue).0.drain().await.unwrap();
    let said = place.run(&["queues"]);
    assert_eq!(said.code, Some(0), "{said:?}");
    assert!(
        said.stderr
            .contains("problem: most runs of `mail.send` in queue `mail` fail"),
        "{said:?}"
    );
    let found = warning(&place, "failing");
    assert_eq!(place.run(&["doctor"]).code, healthy);
    let all = place.run(&["queues", "--json"]).json();
    assert_eq!(all["problems"][0]["kind"], "failing");
    let mut queues = all["queues"].as_array().unwrap().iter();
    let mail = queues.find(|one| one["queue"] == "mail").unwrap();
    assert_eq!(mail["has_more_retrying"], kind.is_sqs());
    if !kind.is_sqs() {
        assert!(
            found.contains("connection refused")
                && found.contains("goqueue run-now mail --retries"),
            "{found}"
        );
        assert!(said.stdout.ends_with("  6\n"), "{said:?}");
        assert_eq!(mail["retrying"], 6);
    }
    place.leave().await;
}

on_backends!(jobs_that_stop_their_tenant_or_their_key_are_reported: listing);
async fn jobs_that_stop_their_tenant_or_their_key_are_reported(kind: Kind) {
    use goqueue::driver::{ClaimRequest, QueueShare};

    for is_group in [true, false] {
        let place = Place::new(kind).await;
        let queue = place.queue().await;
        for _ in 0..3 {
            let job = queue.enqueue(Mail::HangingOnce);
            let job = if is_group {
                job.group("acme").group_concurrency(1)
            } else {
                job.ordering_key("acme")
            };
            job.await.unwrap();
        }
        let claim = ClaimRequest::new(
            vec![QueueShare::new(goqueue::QueueName::new("mail").unwrap(), 3)],
            PATIENCE,
        );
        let id = queue.driver().claim(claim).await.unwrap()[0].jobs[0]
            .lease
            .id;
        report_worker(&queue, &[id], 1).await;
        let found = warning(&place, "stalled");
        assert!(
            found.contains("mail.send has been running for 1")
                && found.contains("on web-1 (process 7)"),
            "{found}"
        );
        let dry = place.run(&["stop-run", "mail", "--running-for", "13m", "--dry-run"]);
        assert!(dry.stderr.contains(&id.to_string()), "{dry:?}");
        assert_eq!(dry.out(), "would stop 1 run of queue `mail`\n");
        place.leave().await;
    }
}

on_backends!(a_run_is_stopped_and_its_job_retried: listing, sqs_with_state);
async fn a_run_is_stopped_and_its_job_retried(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let (worker, mut attempts) = worker(&queue);
    let handle = worker.handle();
    let worker = tokio::spawn(worker.run());
    let mut next = async || {
        tokio::time::timeout(PATIENCE, attempts.recv())
            .await
            .unwrap()
    };
    let id = queue
        .enqueue(Mail::HangingOnce)
        .await
        .unwrap()
        .id()
        .to_string();
    assert_eq!(next().await, Some(1));
    assert_eq!(
        place.run(&["stop-run", "mail", &id]).out(),
        "told 1 run to stop\n"
    );
    assert_eq!(next().await, Some(2));
    if !kind.is_sqs() {
        eventually(async || handle.stats().succeeded == 1).await;
        let ended = place.run(&["stop-run", "mail", &id]);
        assert!(
            ended.code == Some(1) && ended.stderr.contains("is not running"),
            "{ended:?}"
        );
        queue.enqueue(Mail::HangingOnce).await.unwrap();
        assert_eq!(next().await, Some(1));
        let unasked = place.run(&["stop-run", "mail", "--name", "mail.send"]);
        assert!(
            unasked.code != Some(0) && unasked.stderr.contains("--yes"),
            "{unasked:?}"
        );
        let said = place.run(&["stop-run", "--all-queues", "--name", "mail.send", "--yes"]);
        assert_eq!(said.out(), "told 1 run to stop\n");
        assert_eq!(next().await, Some(2));
    }
    assert!(
        place
            .run(&["stop-run", "mail"])
            .refused(2)
            .contains("no jobs selected")
    );
    worker.abort();
    place.leave().await;
}

#[tokio::test]
async fn workers_counts_slots_and_reassign_notes_a_queue_without_a_worker() {
    let place = Place::new(Kind::Sqlite).await;
    let queue = place.queue().await;
    queue.enqueue(Mail::Refused).await.unwrap();
    report_worker(&queue, &[], 225).await;
    let workers = place.run(&["workers"]).out();
    assert!(workers.contains("32 of 32         193"), "{workers}");
    assert_eq!(
        place.run(&["workers", "--json"]).json()["workers"][0]["running"],
        225
    );

    let asked = place.run(&["reassign", "mail", "--to-queue", "mial"]);
    let note =
        "note: no worker serves queue `mial`, so the jobs would wait there; did you mean `mail`?";
    assert!(
        asked.code != Some(0) && asked.stderr.starts_with(note),
        "{asked:?}"
    );
    let served = place.run(&["reassign", "mial", "--to-queue", "mail", "--dry-run"]);
    assert!(!served.stderr.contains("no worker"), "{served:?}");
    place.leave().await;
}

#[tokio::test]
async fn the_states_that_the_command_prints_are_those_of_the_guide() {
    let place = Place::new(Kind::Sqlite).await;
    let queue = place.queue().await;
    let done = queue
        .enqueue_raw("mail.send", json!("HangingOnce"))
        .queue("mail")
        .tracked(PATIENCE * 10);
    let done = done
        .timeout(Duration::from_millis(10))
        .await
        .unwrap()
        .id()
        .to_string();
    let mut flow = queue.workflow("flow");
    let first = flow.add("first", Mail::Refused).id();
    flow.add("second", Mail::Refused).after(first);
    let flow = flow.enqueue().await.unwrap().id().to_string();
    worker(&queue).0.drain().await.unwrap();
    let job = place.run(&["show", "mail", &done]).out();
    let flow = place.run(&["workflow", "show", &flow]).out();
    let guide = include_str!("../../../docs/src/concepts.md");
    for (text, row, state) in [
        (&job, "status", "succeeded"),
        (&flow, "first", "retrying"),
        (&flow, "second", "waiting"),
    ] {
        let line = text.lines().find(|line| line.starts_with(row)).unwrap();
        assert_eq!(line.split_whitespace().nth(1), Some(state), "{text}");
        assert!(guide.contains(&format!("| **{state}** |")), "{state}");
    }
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn dead_messages_of_the_log_are_reported_and_listed_newest_first() {
    let place = Place::new(Kind::Mysql).await;
    let log = Log::connect(&place.config()).await.unwrap();
    let consumer =
        Consumer::builder(&log, "orders", "billing").handle(async |message: Message, _| {
            Err(JobError::permanent(format!(
                "declined {}",
                message.partition
            )))
        });
    let letters = TopicName::new("orders_dlq").unwrap();
    let messages = log.backend().messages();
    let publish = async {
        for (earlier, key) in (0..).zip(["bob", "ann", "cid"]) {
            log.publish("orders", [NewMessage::new("paid", "{}", key)])
                .await
                .unwrap();
            eventually(async || messages.size(&letters).await.unwrap().messages > earlier).await;
        }
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { drop(stopped.await) };
    let consumer = tokio::spawn(consumer.build().unwrap().run_until(stopped));
    publish.await;
    drop(stop);
    consumer.await.unwrap().unwrap();
    let older = messages.newest(&letters, 1, 5).await.unwrap();
    assert_eq!(
        Vec::from_iter(older.iter().map(|one| one.partition.as_str())),
        ["ann", "bob"]
    );
    let found = warning(&place, "dead_messages");
    for text in [
        "topic `orders` has 3 dead messages",
        "group billing",
        "declined cid",
        "goqueue log dead requeue orders --all",
    ] {
        assert!(found.contains(text), "{found}");
    }
    log.close().await.unwrap();
    place.leave().await;
}
