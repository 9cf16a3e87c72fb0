//! A transaction that drops a duplicate *pins* the holder of the unique key: that job cannot start
//! before the transaction ends. No other job is delayed.

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Enqueued, Job, JobContext, JobId, JobResult, Queue, Worker, WorkerHandle, mover::Mover,
    queue::Enqueue,
};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::timeout,
};

use super::{Database, copies, shorthands::*};
use crate::wrap::{FaultyDriver, Op};

pub const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

#[derive(Serialize, Deserialize)]
pub(super) struct Refresh;

impl Job for Refresh {
    const NAME: &'static str = "refresh";
}

pub(super) fn keyed(queue: &Queue, key: &str, until_started: bool) -> Enqueue {
    let job = queue.enqueue(Refresh).unique_key(key);
    if until_started {
        job.unique_until_started()
    } else {
        job
    }
}

/// A worker whose runs last until the test drops the sender that `next` returns.
pub(super) struct Runs(
    mpsc::UnboundedReceiver<(JobId, oneshot::Sender<()>)>,
    WorkerHandle,
    JoinHandle<()>,
);

impl Runs {
    pub(super) fn start(queue: &Queue) -> Self {
        let (started, runs) = mpsc::unbounded_channel();
        let run = move |_: Refresh, cx: JobContext| async move {
            let (end, ended) = oneshot::channel();
            let _ = started.send((cx.id(), end));
            let _ = ended.await;
            JobResult::Ok(())
        };

        let worker = Worker::builder(queue)
            .only_registered()
            .handle(run)
            .concurrency(2)
            .lease(LEASE);
        let worker = worker.build().unwrap();
        let handle = worker.handle();
        let task = tokio::spawn(async {
            worker.run().await.unwrap();
        });
        Self(runs, handle, task)
    }

    pub(super) async fn next(&mut self) -> (JobId, oneshot::Sender<()>) {
        timeout(HANG, self.0.recv())
            .await
            .expect("a job starts")
            .unwrap()
    }

    /// Enqueues three jobs, and checks that they run before any job that is already in the queue.
    pub(super) async fn pass_by(&mut self, queue: &Queue) {
        for _ in 0..3 {
            let other = queue.enqueue(Refresh).await.unwrap().id();
            assert_eq!(self.next().await.0, other);
        }
    }

    pub(super) async fn stop(self, queue: &Queue) {
        let stats = async || {
            queue
                .inspect()
                .unwrap()
                .stats(&super::shorthands::queue("default"))
                .await
                .unwrap()
        };
        until("the queue is empty", async || {
            let stats = stats().await;
            stats.ready + stats.scheduled + stats.running == 0
        })
        .await;

        self.1.shutdown();
        self.2.await.unwrap();
    }
}

pub(super) async fn queue_in<D: Database>(database: &D) -> Queue {
    Queue::new(D::driver(&database.config()).await).with_config(database.config())
}

pub(super) async fn begin<D: Database>(database: &D, level: &str) -> D::Connection {
    let mut connection = database.connection().await;
    D::execute(&mut connection, D::begin_at(level).leak()).await;
    connection
}

pub async fn a_waiting_job_starts_after_the_transaction_that_has_dropped_its_duplicate<
    D: Database,
>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;

    for (level, until_started) in LEVELS
        .into_iter()
        .flat_map(|level| [(level, false), (level, true)])
    {
        let holder = keyed(&queue, "k", until_started).await.unwrap().id();
        let mut tx = begin(&database, level).await;
        let again = keyed(&queue, "k", until_started)
            .store_in(&mut D::client(&mut tx))
            .await;
        assert_eq!(again.unwrap(), Enqueued::Duplicate(holder), "{level}");

        let mut runs = Runs::start(&queue);
        runs.pass_by(&queue).await;

        D::execute(&mut tx, if until_started { "COMMIT" } else { "ROLLBACK" }).await;
        assert_eq!(runs.next().await.0, holder, "{level}");
        runs.stop(&queue).await;
    }

    database.remove().await;
}

pub async fn a_running_job_ends_beside_a_transaction_with_its_key<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let mut runs = Runs::start(&queue);

    for (level, until_started) in LEVELS
        .into_iter()
        .flat_map(|level| [(level, false), (level, true)])
    {
        let first = keyed(&queue, "k", until_started).await.unwrap().id();
        let (started, end) = runs.next().await;
        assert_eq!(started, first);

        // With `until_started`, the next job is blocked until the first job ends.
        let next = keyed(&queue, "k", until_started).await.unwrap();
        assert_eq!(next.is_duplicate(), !until_started);
        runs.pass_by(&queue).await;

        let mut tx = begin(&database, level).await;
        let again = keyed(&queue, "k", until_started)
            .store_in(&mut D::client(&mut tx))
            .await;
        assert_eq!(again.unwrap(), Enqueued::Duplicate(next.id()), "{level}");

        drop(end);
        let is_gone = async |id| {
            queue.job("default", id).status().await.unwrap() == goqueue_core::JobStatus::Gone
        };
        until("the first job ends", async || is_gone(first).await).await;
        runs.pass_by(&queue).await;

        D::execute(&mut tx, "COMMIT").await;
        if until_started {
            assert_eq!(runs.next().await.0, next.id());
            until("the next job ends", async || is_gone(next.id()).await).await;
        }
    }

    runs.stop(&queue).await;
    database.remove().await;
}

pub async fn a_unique_job_that_succeeds_after_its_lease_was_lost_does_not_run_again<D: Database>() {
    let database = D::create().await;
    let line = FaultyDriver::new(Arc::new(D::driver(&database.config()).await));
    let faults = line.faults();
    faults.slow(Op::Extend, Duration::MAX);
    let queue = Queue::new(line).with_config(database.config());
    keyed(&queue, "k", false).await.unwrap();

    let (started, mut runs) = mpsc::unbounded_channel();
    let run = move |_: Refresh, cx: JobContext| async move {
        started.send(()).unwrap();
        cx.cancelled().await;
        JobResult::Ok(())
    };

    let worker = Worker::builder(&queue).only_registered().handle(run);
    let worker = worker.concurrency(1).lease(Duration::from_secs(4));
    let worker = worker.build().unwrap();
    let handle = worker.handle();
    let worker = tokio::spawn(worker.run());

    runs.recv().await;
    tokio::select! {
        _ = runs.recv() => panic!("the job runs again"),
        () = until("the job ends", async || handle.stats().succeeded == 1) => {}
    }

    handle.shutdown();
    worker.await.unwrap().unwrap();
    database.remove().await;
}

pub async fn an_old_snapshot_drops_no_job_for_one_that_has_started<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let first = keyed(&queue, "k", true).await.unwrap().id();
    let mut tx = begin(&database, "REPEATABLE READ").await;
    D::execute(&mut tx, "SELECT count(*) FROM goqueue_jobs").await;

    let mut runs = Runs::start(&queue);
    let (started, end) = runs.next().await;
    assert_eq!(started, first);

    // PostgreSQL reports a serialization failure.
    let again = keyed(&queue, "k", true)
        .store_in(&mut D::client(&mut tx))
        .await;
    assert!(!matches!(again, Ok(Enqueued::Duplicate(_))), "{again:?}");

    D::execute(&mut tx, "ROLLBACK").await;
    drop(end);
    runs.stop(&queue).await;
    database.remove().await;
}

pub async fn an_outbox_keeps_a_job_until_the_transaction_that_relies_on_it_ends<D: Database>() {
    let database = D::create().await;
    let outbox = queue_in(&database).await;
    let target = Queue::new(MemoryDriver::new());
    let mut runs = Runs::start(&target);

    let mut tx = begin(&database, LEVELS[0]).await;
    let mut holders = Vec::new();
    for (key, until_started) in [("plain", false), ("sync", true)] {
        holders.push(keyed(&outbox, key, until_started).await.unwrap().id());
        let again = keyed(&outbox, key, until_started)
            .store_in(&mut D::client(&mut tx))
            .await;
        assert!(again.unwrap().is_duplicate());
    }

    let mover = Mover::new(&outbox, &target).poll_interval(Duration::from_millis(10));
    let mover = tokio::spawn(mover.forward_until(std::future::pending()));
    runs.pass_by(&outbox).await;

    D::execute(&mut tx, "COMMIT").await;
    let mut started = [runs.next().await.0, runs.next().await.0];
    started.sort_unstable();
    assert_eq!(started[..], holders);

    runs.stop(&target).await;
    mover.abort();
    database.remove().await;
}

async fn copies_are_current<D: Database>(level: &str) {
    let database = D::create().await;
    let source = queue_in(&database).await;
    let target = async || queue_in(&database).await;

    copies::check(
        &source,
        target,
        async || database.session().await,
        &D::begin_at(level),
    )
    .await;

    database.remove().await;
}

pub async fn copies_of_rows_are_current_at_read_committed<D: Database>() {
    copies_are_current::<D>(LEVELS[0]).await;
}

pub async fn copies_of_rows_are_current_at_repeatable_read<D: Database>() {
    copies_are_current::<D>(LEVELS[1]).await;
}

pub async fn copies_of_rows_are_current_at_serializable<D: Database>() {
    copies_are_current::<D>(LEVELS[2]).await;
}

pub async fn copies_of_rows_are_current_through_an_outbox<D: Database>() {
    let database = D::create().await;
    let outbox = queue_in(&database).await;
    let target = Queue::new(MemoryDriver::new());
    let mover = Mover::new(&outbox, &target).poll_interval(Duration::from_millis(10));
    let mover = tokio::spawn(mover.forward_until(std::future::pending()));

    let begin = D::begin_at(LEVELS[0]);
    copies::check(
        &outbox,
        async || target.clone(),
        async || database.session().await,
        &begin,
    )
    .await;

    mover.abort();
    database.remove().await;
}
