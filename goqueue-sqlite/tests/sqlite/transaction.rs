//! Enqueueing in the caller's own transaction, and dead letters of other drivers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::{Folder, HANG, queue_on, until};
use goqueue_conformance::{FaultyDriver, MemoryDriver};
use goqueue_core::{
    Enqueued, Error, Handler, Job, JobContext, JobError, JobResult, Queue, QueueName, Worker,
    driver::{Driver, PageRequest, QueueShare, ReserveRequest, Selection},
};
use goqueue_sqlite::{
    SqliteDeadLetters,
    rusqlite::{Connection, TransactionBehavior},
    store_in,
};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};

#[derive(Serialize, Deserialize)]
struct Ship {
    order: u64,
}

impl Job for Ship {
    const NAME: &'static str = "order.ship";
    const QUEUE: &'static str = "q";
}

impl Handler for Ship {
    async fn handle(self, _: JobContext) -> JobResult {
        match self.order {
            0 => Err(JobError::permanent("there is no order 0")),
            _ => Ok(()),
        }
    }
}

fn worker(queue: &Queue) -> goqueue_core::WorkerBuilder {
    Worker::builder(queue).only_registered().register::<Ship>()
}

#[tokio::test]
async fn a_batch_exists_if_the_transaction_commits() {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let mut connection = Connection::open(folder.file()).unwrap();
    connection.busy_timeout(HANG).unwrap();
    for commits in [false, true] {
        let start = queue
            .batch("orders")
            .into_job([1, 2].map(|order| Ship { order }))
            .unwrap();
        let batch = queue.batch_by_id(start.id());
        let tx = connection
            .transaction_with_behavior(TransactionBehavior::Immediate)
            .unwrap();
        store_in(&tx, queue.enqueue(start)).unwrap();
        if commits { tx.commit() } else { tx.rollback() }.unwrap();
        worker(&queue)
            .queue("q", 1)
            .build()
            .unwrap()
            .drain()
            .await
            .unwrap();
        assert_eq!(
            batch.status().await.ok().map(|status| status.succeeded),
            commits.then_some(2)
        );
    }
}

#[tokio::test]
async fn a_job_is_stored_if_the_transaction_commits() {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let mut connection = Connection::open(folder.file()).unwrap();
    for commits in [false, true] {
        let immediate = TransactionBehavior::Immediate;
        let tx = connection.transaction_with_behavior(immediate).unwrap();
        let plain = store_in(&tx, queue.enqueue(Ship { order: 7 })).unwrap();
        assert!(matches!(plain, Enqueued::Stored(_)));
        let keyed = queue.enqueue(Ship { order: 8 }).unique_key("8");
        let keyed = store_in(&tx, keyed.ordering_key("orders")).unwrap();
        let again = queue.enqueue(Ship { order: 8 }).unique_key("8");
        assert_eq!(
            store_in(&tx, again).unwrap(),
            Enqueued::Duplicate(keyed.id())
        );
        let stats = queue.inspect().unwrap().stats(&name()).await.unwrap();
        assert_eq!(stats.ready, 0, "seen before the commit");
        if commits {
            tx.commit().unwrap();
        } else {
            tx.rollback().unwrap();
        }
        let report = worker(&queue).build().unwrap().drain().await.unwrap();
        assert_eq!(report.finished, if commits { 2 } else { 0 });
    }
}

#[tokio::test]
async fn a_commit_wakes_waiting_workers() {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let driver = queue.driver();
    let hour = Duration::from_secs(3600);
    let mut request = ReserveRequest::new(vec![QueueShare::new(name(), 1)], 1, hour);
    // Without a notification, the reservation claims again only after this time.
    request.wait = hour;
    let commit = async {
        until(async || driver.dispatcher().has_waiters()).await;
        // Calls run in order, so the first claim has found nothing by then.
        driver.ping().await.unwrap();
        store_and_commit(&queue, &folder);
    };
    let (jobs, ()) = tokio::join!(tokio::time::timeout(HANG, driver.reserve(request)), commit);
    assert_eq!(jobs.unwrap().unwrap().len(), 1);
}

fn store_and_commit(queue: &Queue, folder: &Folder) {
    let mut connection = Connection::open(folder.file()).unwrap();
    connection.busy_timeout(HANG).unwrap();
    let tx = connection.transaction().unwrap();
    store_in(&tx, queue.enqueue(Ship { order: 1 })).unwrap();
    tx.commit().unwrap();
}

#[tokio::test]
async fn jobs_that_no_worker_would_see_are_refused() {
    let folder = Folder::new();
    let driver = folder.driver().await;
    let mut other = Connection::open(folder.path().join("other.db")).unwrap();
    let tx = other.transaction().unwrap();
    let refused = |queue: Queue| {
        let refused = store_in(&tx, queue.enqueue(Ship { order: 1 }));
        refused.unwrap_err()
    };
    let error = refused(Queue::new(driver.clone())).to_string();
    assert!(
        error.contains("other.db`, but the jobs of this queue are in `"),
        "{error}"
    );
    let wrapped = refused(Queue::new(FaultyDriver::new(Arc::new(driver))));
    assert!(
        wrapped.to_string().contains("through a wrapped driver"),
        "{wrapped}"
    );
    let memory = refused(Queue::new(MemoryDriver::new()));
    assert!(
        matches!(
            memory,
            Error::Unsupported {
                driver: "memory",
                ..
            }
        ),
        "{memory}"
    );
}

#[tokio::test]
async fn dead_letters_of_another_driver_can_be_requeued_here() {
    let folder = Folder::new();
    let other = Queue::new(MemoryDriver::new());
    let dead = other
        .enqueue(Ship { order: 0 })
        .unique_key("0")
        .await
        .unwrap()
        .id();
    let sink = SqliteDeadLetters::connect(folder.url(), other.config())
        .await
        .unwrap();
    let worker = worker(&other).dead_letters(sink.clone()).build().unwrap();
    worker.drain().await.unwrap();

    let inspect = sink.driver().inspect().unwrap();
    let first = PageRequest::first(9);
    let letters = inspect.dead_letters(&name(), first).await.unwrap().items;
    assert_eq!(letters.len(), 1);
    assert_eq!((letters[0].id, letters[0].attempts), (dead, 1));
    assert_eq!(letters[0].error, "there is no order 0");
    let requeued = inspect.requeue_dead(&name(), Selection::All).await.unwrap();
    assert_eq!(requeued, 1);
    let here = queue_on(sink.driver().clone());
    let again = here
        .enqueue(Ship { order: 0 })
        .unique_key("0")
        .await
        .unwrap();
    assert_eq!(again, Enqueued::Duplicate(dead));
}

fn name() -> QueueName {
    QueueName::new("q").unwrap()
}
