//! Common mistakes get one warning, and the same programs without the mistake get none.
//!
//! A process gives each warning once, so each test has names of its own.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::time::Duration;

use goqueue::{WorkerBuilder, prelude::*, testing::TestQueue};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::Level;

use crate::support::{logged, patient, sqs, unique};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mistakes.mail", queue = "mail", register = false)]
struct Mail;

fn with_type<J: Job>(worker: WorkerBuilder) -> WorkerBuilder {
    worker.handle(|_: J, _| async { JobResult::Ok(()) })
}

fn mailer(queue: &Queue) -> WorkerBuilder {
    with_type::<Mail>(Worker::builder(queue).only_registered())
}

#[track_caller]
fn assert_one(log: &str, text: &str) {
    assert!(log.lines().count() == 1 && log.contains(text), "{log}");
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mistakes.reader", register = false)]
struct Reader {
    fans_out: bool,
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_after_is_named_although_the_jobs_run_in_order() {
    let read = async |job: Reader, cx: JobContext| {
        if job.fans_out {
            cx.batch()?.enqueue(Reader { fans_out: false }).await?;
        }
        cx.output_of::<Option<u32>>("first").await.map(drop)
    };
    let run = async |waits: bool| {
        let test = TestQueue::new();
        let mut flow = test
            .queue()
            .workflow("sum")
            .on_end(Reader { fans_out: false });
        let first = flow.add("first", Mail).id();
        let other = flow.add("other", Mail).id();
        let between = flow
            .add("between", Mail)
            .after_end(if waits { first } else { other })
            .id();
        flow.add("sum", Reader { fans_out: true }).after(between);
        flow.enqueue().await.unwrap();

        let report = test
            .drain_with(mailer(test.queue()).handle(read))
            .await
            .unwrap();
        assert_eq!((report.finished, report.failed), (6, 0));
    };

    assert_eq!(logged(Level::WARN, run(true)).await, "");
    assert_one(
        &logged(Level::WARN, run(false)).await,
        "`sum` of a workflow reads the output of `first`, but does not wait for that job: add `.after`",
    );
}

#[tokio::test]
async fn a_misspelt_queue_in_the_settings_gets_a_suggestion() {
    let build = async |settings: &str| {
        let queue = Queue::connect(&patient("memory://", settings))
            .await
            .unwrap();
        logged(Level::WARN, async {
            [
                mailer(&queue).build().unwrap(),
                mailer(&queue).build().unwrap(),
            ]
        })
        .await
    };

    for wrong in [
        "limits.smtp = { queues = ['mails'], concurrency = 1 }",
        "worker.queues = { mial = 1 }",
        "worker.queue_concurrency = { Mail = 1 }",
    ] {
        let log = build(wrong).await;
        assert_eq!(log.matches("did you mean `mail`?").count(), 1, "{log}");
    }
    for right in [
        "limits.one = { queues = ['mail', 'email'], concurrency = 1 }",
        "limits.two = { queues = ['video'], concurrency = 1 }",
        "worker.queues = { mail = 1, mails = 1 }",
    ] {
        assert_eq!(build(right).await, "");
    }
}

#[tokio::test(start_paused = true)]
async fn the_result_of_an_untracked_job_names_the_option() {
    let test = TestQueue::new();
    let id = test.queue().enqueue(Mail).await.unwrap().id();
    test.drain_with(mailer(test.queue())).await.unwrap();

    let error = test
        .queue()
        .job("mail", id)
        .result::<()>(MINUTE)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("may lack `.tracked`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_unit_test_names_the_queue_that_its_worker_lacks() {
    let test = TestQueue::new();
    test.queue()
        .enqueue(Mail)
        .queue("reminders")
        .delay(MINUTE)
        .await
        .unwrap();

    let of_both = mailer(test.queue()).queue("mail", 1).queue("reminders", 1);
    assert_eq!(logged(Level::WARN, test.drain_with(of_both)).await, "");

    let log = logged(Level::WARN, test.drain_with(mailer(test.queue()))).await;
    assert_one(&log, "queue `reminders` has jobs, but no running worker");
}

#[tokio::test(start_paused = true)]
async fn running_workers_name_only_the_queue_that_none_of_them_serves() {
    let queue = Queue::connect(&patient("memory://", "")).await.unwrap();
    for name in ["forgotten", "newsletters"] {
        queue
            .enqueue(Mail)
            .queue(name)
            .delay(60 * MINUTE)
            .await
            .unwrap();
    }

    let run = |worker: WorkerBuilder| worker.build().unwrap().run_until(sleep(2 * MINUTE));
    let other = mailer(&queue).queue("mail", 1).queue("newsletters", 1);
    let both = async { tokio::join!(run(mailer(&queue)), run(other)) };
    assert_one(
        &logged(Level::WARN, both).await,
        "queue `forgotten` has jobs",
    );
}

#[derive(Serialize, Deserialize, Job)]
#[job(
    name = "grouped",
    group = "1",
    group_concurrency = 2,
    group_rate = "1/s"
)]
#[job(priority = "high", tracked = "1h", register = false)]
struct Grouped;

#[derive(Serialize, Deserialize, Job)]
#[job(
    name = "held",
    unique,
    unique_for = "1h",
    ordering_key = "1",
    register = false
)]
struct Held;

#[derive(Serialize, Deserialize, Job)]
#[job(
    name = "synced",
    unique_by = "1",
    unique_until_started,
    register = false
)]
struct Synced;

/// Returns the types and the attributes that a worker on this backend warns of.
async fn unsupported_on(url: &str) -> Vec<String> {
    let queue = Queue::connect(&patient(url, "")).await.unwrap();
    let worker = with_type::<Grouped>(with_type::<Held>(with_type::<Synced>(mailer(&queue))));
    let log = logged(Level::WARN, async { worker.build().unwrap() }).await;

    let named = log.lines().map(|line| {
        let parts = Vec::from_iter(line.split('`'));
        format!("{} {}", parts[1], parts[3])
    });
    named.collect()
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_worker_names_the_attributes_that_standard_queues_of_sqs_refuse() {
    assert_eq!(unsupported_on("memory://").await, [""; 0]);
    assert_eq!(
        unsupported_on(&sqs(&unique(), false)).await,
        [
            "grouped priority",
            "grouped group_concurrency",
            "grouped group_rate",
            "grouped tracked",
            "held unique",
            "held ordering_key",
            "synced unique",
            "synced unique_until_started"
        ]
    );
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_worker_names_the_attributes_that_fifo_queues_of_sqs_refuse() {
    assert_eq!(
        unsupported_on(&sqs(&unique(), true)).await,
        [
            "grouped priority",
            "grouped group",
            "grouped tracked",
            "held unique_for",
            "synced unique_until_started"
        ]
    );
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mistakes.progress", register = false)]
struct Reporter;

#[tokio::test(start_paused = true)]
async fn progress_of_a_job_that_is_not_tracked_is_no_mistake() {
    let run = async {
        let test = TestQueue::new();
        test.queue().enqueue(Reporter).await.unwrap();

        let worker = Worker::builder(test.queue()).only_registered();
        let worker = worker.handle(async |_: Reporter, cx: JobContext| {
            cx.progress(1, 2, "");
            JobResult::Ok(())
        });
        test.drain_with(worker).await.unwrap();
    };

    assert_eq!(logged(Level::WARN, run).await, "");
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mistakes.parent", register = false)]
struct Parent;

#[tokio::test(start_paused = true)]
async fn a_handler_that_waits_in_its_slot_is_named_once() {
    let test = TestQueue::new();
    let child = test.queue().enqueue(Reporter).delay(60 * MINUTE);
    let id = child.tracked(MINUTE).await.unwrap().id();
    let child = test.queue().job(Reporter::QUEUE, id);
    let outside = async { drop(child.result::<()>(MINUTE).await) };
    assert_eq!(logged(Level::WARN, outside).await, "");

    test.queue().enqueue_all([Parent, Parent]).await.unwrap();
    let worker = Worker::builder(test.queue()).only_registered();
    let worker = worker.handle(async move |_: Parent, _| {
        let waited = child.result::<()>(Duration::from_secs(1)).await;
        assert!(waited.is_err());
        JobResult::Ok(())
    });
    let inside = async { worker.build().unwrap().drain().await.unwrap() };
    assert_one(&logged(Level::WARN, inside).await, "use `cx.child`");
}
