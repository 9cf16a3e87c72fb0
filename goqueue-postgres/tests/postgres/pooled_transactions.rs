//! A call in the program's transaction needs no other connection, and no later call of the program.
//!
//! Behind PgBouncer, the transaction has the only connection of the pooler. A call that asks for
//! another one fails or gives a wrong result when its wait is over.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use goqueue_core::{Enqueued, Job, JobId, JobResult, Priority, Queue, Worker, queue::Enqueue};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{Connection, PgConnection},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    key_contention::ONE_CONNECTION,
    set_ups::{own_database, pgbouncer},
    support::*,
};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize)]
struct Old;

impl Job for Old {
    const NAME: &'static str = "pooled.old";
}

#[derive(Serialize, Deserialize)]
struct New;

impl Job for New {
    const NAME: &'static str = "pooled.new";
    const ALIASES: &'static [&'static str] = &[Old::NAME];
}

async fn connect(url: &str) -> Queue {
    let config = config_of(url, "[postgres]\npooler = true");
    Queue::new(PostgresDriver::connect(&config).await.unwrap())
}

#[tokio::test]
async fn behind_pgbouncer_a_transaction_enqueues_with_each_option() {
    let database = own_database().await;
    let (_pooler, url) = pgbouncer(&database, ONE_CONNECTION).await;
    let queue = connect(&url).await;
    let old = queue.enqueue(Old).unique_by(1).await.unwrap().id();

    let options: [fn(Enqueue) -> Enqueue; 12] = [
        |job| job,
        |job| job.queue("other"),
        |job| job.delay(HOUR),
        |job| job.priority(Priority::High),
        |job| job.tag("tag"),
        |job| job.tracked(HOUR),
        |job| job.group("group"),
        |job| job.ordering_key("order"),
        |job| job.unique_key("key"),
        |job| job.unique_by(2),
        |job| job.unique_by(3).unique_for(HOUR),
        |job| job.unique_by(4).unique_until_started(),
    ];

    let mut connection = PgConnection::connect(&url).await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    let calls = async {
        for (at, option) in options.into_iter().enumerate() {
            let stored = option(queue.enqueue(New)).store_in(&mut tx).await;
            assert!(
                matches!(stored, Ok(Enqueued::Stored(_))),
                "{at}: {stored:?}"
            );
        }

        let again = || queue.enqueue(New).unique_by(1);
        let one = again().store_in(&mut tx).await.unwrap();
        let many = queue.enqueue_all([again(), again()]).store_in(&mut tx);
        assert_eq!(many.await.unwrap(), [one; 2]);
        assert_eq!(one, Enqueued::Duplicate(old));

        let packed = queue.batch("all").key("7").into_job([New]).unwrap();
        queue.enqueue(packed).store_in(&mut tx).await.unwrap();

        queue.signal("key", 1).store_in(&mut tx).await.unwrap();
        assert!(queue.send("key", 1).store_in(&mut tx).await.unwrap());
    };
    timeout(HANG, calls).await.unwrap();
    tx.commit().await.unwrap();

    let jobs = database.number("SELECT count(*) FROM goqueue_jobs").await;
    assert_eq!(jobs, 14);
    database.drop().await;
}

#[tokio::test]
async fn behind_pgbouncer_a_handler_has_an_effect_once() {
    let database = own_database().await;
    let (_pooler, url) = pgbouncer(&database, ONE_CONNECTION).await;
    let queue = connect(&url).await;
    queue.enqueue(New).max_attempts(1).await.unwrap();

    let handler = async move |_: New, cx: goqueue_core::JobContext| {
        let mut connection = PgConnection::connect(&url).await?;
        for is_first in [true, false] {
            let mut tx = connection.begin().await?;
            match cx.once_in(&mut tx, "charge").await {
                Err(goqueue_core::Error::RepeatedEffect { .. }) => assert!(!is_first),
                answer => assert!(answer? && is_first),
            }
            tx.commit().await?;
        }
        JobResult::Ok(())
    };
    let worker = Worker::builder(&queue).only_registered().handle(handler);
    let report = worker.build().unwrap().drain().await.unwrap();

    assert_eq!((report.finished, report.failed), (1, 0));
    database.drop().await;
}

#[tokio::test]
async fn behind_pgbouncer_a_transaction_cancels_jobs_in_each_state() {
    let database = own_database().await;
    let (_pooler, url) = pgbouncer(&database, ONE_CONNECTION).await;
    let queue = connect(&url).await;

    let done = queue.enqueue(New).await.unwrap().id();
    let dead = queue.enqueue_raw(New::NAME, "1").await.unwrap().id();
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.handle(async |_: New, _| JobResult::Ok(()));
    worker.build().unwrap().drain().await.unwrap();

    let moved = queue.enqueue(New).await.unwrap().id();
    let selected = queue.jobs().queue("default").ids([moved]);
    selected.move_to_queue("other").await.unwrap();

    let ready = queue.enqueue(New).await.unwrap().id();
    let scheduled = queue.enqueue(New).delay(HOUR).await.unwrap().id();
    let mut flow = queue.workflow("flow");
    let first = flow.add("first", New).id();
    flow.add("second", New).after(first);
    let flow = flow.enqueue().await.unwrap();
    let jobs = flow.jobs().await.unwrap();

    let cases = [
        ("done", done, Some(false)),
        ("dead", dead, Some(false)),
        ("unknown", JobId::new(), Some(false)),
        ("moved", moved, Some(true)),
        ("ready", ready, Some(true)),
        ("scheduled", scheduled, Some(true)),
        ("waiting in a workflow", jobs[1].id, None),
        ("first of a workflow", jobs[0].id, Some(true)),
    ];

    let mut connection = PgConnection::connect(&url).await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    for (state, id, expected) in cases {
        let job = queue.job("default", id);
        match timeout(HANG, job.cancel_in(&mut tx)).await.unwrap() {
            Err(goqueue_core::Error::Unsupported { .. }) => assert_eq!(expected, None, "{state}"),
            cancelled => assert_eq!(Some(cancelled.unwrap()), expected, "{state}"),
        }
    }
    tx.rollback().await.unwrap();
    database.drop().await;
}

#[tokio::test]
async fn a_worker_ends_a_batch_if_the_program_exits_after_its_cancel_in() {
    let database = own_database().await;
    let queue = Queue::new(database.driver().await);
    let member = queue.enqueue(New).delay(HOUR);
    let batch = queue.batch("b").enqueue_all([member]).await.unwrap();
    let listed = queue.jobs().queue("default").list().next().await;
    let id = listed.unwrap().unwrap().id();

    // A worker looks for all unfinished work at its start, so that has to be over.
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.handle(async |_: New, _| JobResult::Ok(()));
    let worker = tokio::spawn(worker.build().unwrap().run());
    tokio::time::sleep(Duration::from_secs(15)).await;

    // The end of its runtime stops whatever the program has spawned.
    let url = database.url();
    let program = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap().block_on(async {
            let job = connect(&url).await.job("default", id);
            let mut connection = PgConnection::connect(&url).await.unwrap();
            let mut tx = connection.begin().await.unwrap();
            assert!(job.cancel_in(&mut tx).await.unwrap());
            tx.commit().await.unwrap();
        });
    };
    tokio::task::spawn_blocking(program).await.unwrap();

    // Half of the time between two searches for unfinished ends.
    let status = batch.wait(Duration::from_secs(300)).await.unwrap();
    assert_eq!(status.state, goqueue_core::BatchState::Failed);
    worker.abort();
    database.drop().await;
}
