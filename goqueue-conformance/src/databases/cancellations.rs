//! Cancelling a job in the program's own transaction.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use goqueue_core::{
    Error, JobContext, JobId, JobRef, JobResult, JobStatus, Priority, Queue, Result, Worker,
    driver::Verdict,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{
    Database,
    pins::{LEVELS, Refresh, Runs, begin, queue_in},
    shorthands::{self, HANG, LEASE, settle, take, until},
};

const TRANSACTIONS: usize = 400;
const ENDS: [&str; 2] = ["ROLLBACK", "COMMIT"];

async fn cancel<D: Database>(tx: &mut D::Connection, job: &JobRef) -> Result<bool> {
    job.cancel_in(&mut D::client(tx)).await
}

async fn is_live(job: &JobRef) -> bool {
    job.info().await.unwrap().is_some()
}

/// Cancels due jobs beside busy workers. Each caller cancels a job in a transaction, and ends the
/// transaction with the given statement.
pub async fn race(
    queue: &Queue,
    of_workers: &Queue,
    callers: Vec<impl AsyncFnMut(JobRef, &'static str) -> bool>,
) {
    let runs = Arc::new(Mutex::new(Vec::new()));
    let start = || {
        let runs = Arc::clone(&runs);
        let run = move |_: Refresh, cx: JobContext| async move {
            runs.lock().push(cx.id());
            JobResult::Ok(())
        };

        let worker = Worker::builder(of_workers).only_registered().handle(run);
        let worker = worker.concurrency(4).lease(LEASE).build().unwrap();
        (worker.handle(), tokio::spawn(worker.run()))
    };
    let workers = [start(), start()];

    let rounds = TRANSACTIONS / callers.len();
    let calls = callers.into_iter().map(|mut cancel| async move {
        let mut left = Vec::new();
        for round in 0..rounds {
            let jobs = queue.enqueue_all([Refresh, Refresh]).await.unwrap();
            left.push(jobs[0].id());

            let end = ENDS[round % 2];
            let is_removed = cancel(queue.job("default", jobs[1].id()), end).await;
            if !is_removed || end == "ROLLBACK" {
                left.push(jobs[1].id());
            }
        }
        left
    });
    let expected = BTreeSet::from_iter(join_all(calls).await.concat());
    println!("{} jobs were cancelled", 2 * TRANSACTIONS - expected.len());

    until("the queue is empty", async || {
        let name = shorthands::queue("default");
        let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
        stats.ready + stats.scheduled + stats.running == 0
    })
    .await;
    for (handle, task) in workers {
        handle.shutdown();
        task.await.unwrap().unwrap();
    }

    let mut runs: Vec<JobId> = runs.lock().clone();
    runs.sort_unstable();
    assert_eq!(runs, Vec::from_iter(expected));
}

pub async fn only_committed_cancellations_keep_due_jobs_from_running<D: Database>() {
    let database = D::create().await;
    let mut callers = Vec::new();

    for _ in 0..8 {
        let mut tx = database.connection().await;
        callers.push(async move |job: JobRef, end| {
            D::execute(&mut tx, "BEGIN").await;
            let is_removed = cancel::<D>(&mut tx, &job).await.unwrap();
            if !is_removed {
                until(
                    "a job that a worker has taken ends before the transaction",
                    async || !is_live(&job).await,
                )
                .await;
            }

            D::execute(&mut tx, end).await;
            is_removed
        });
    }

    race(
        &queue_in(&database).await,
        &queue_in(&database).await,
        callers,
    )
    .await;
    database.remove().await;
}

pub async fn a_transaction_moves_a_reminder<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let reminder = || {
        queue
            .enqueue(Refresh)
            .queue("q")
            .unique_by(7)
            .unique_for(LEASE)
    };

    for (level, end) in LEVELS
        .into_iter()
        .flat_map(|level| ENDS.map(|end| (level, end)))
    {
        // A transaction does not pin a job that a worker has just put back.
        let first = queue.job("q", reminder().await.unwrap().id());
        let driver = &**queue.driver();
        settle(
            driver,
            &take(driver, 1).await,
            Verdict::Release {
                delay: Duration::ZERO,
            },
        )
        .await;

        // The second round cancels a job that is not committed yet.
        let mut tx = begin(&database, level).await;
        let mut last = first.clone();
        for _ in 0..2 {
            assert!(cancel::<D>(&mut tx, &last).await.unwrap(), "{level}");
            assert!(!cancel::<D>(&mut tx, &last).await.unwrap(), "{level}");

            let moved = reminder().store_in(&mut D::client(&mut tx)).await.unwrap();
            assert!(!moved.is_duplicate(), "{level}");
            last = queue.job("q", moved.id());
        }
        D::execute(&mut tx, end).await;

        let holder = if end == "COMMIT" { last } else { first };
        assert_eq!(reminder().await.unwrap().id(), holder.id(), "{level}");
        holder.cancel().await.unwrap();
        assert!(take(driver, 9).await.is_empty(), "{level}");
    }

    database.remove().await;
}

pub async fn an_open_cancellation_holds_up_no_other_job<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;

    for (level, setting) in LEVELS.into_iter().zip(D::session_settings().iter().cycle()) {
        let mut due = Vec::new();
        for priority in [Priority::High, Priority::Normal, Priority::Low] {
            let job = queue
                .enqueue(Refresh)
                .priority(priority)
                .unique_by(priority.as_str());
            due.push(job.delay(Duration::from_millis(1)).await.unwrap().id());
        }
        let running = queue.enqueue(Refresh).await.unwrap().id();

        let mut tx = database.connection().await;
        D::execute(&mut tx, format!("{setting}{}", D::begin_at(level)).leak()).await;
        for id in &due {
            assert!(
                cancel::<D>(&mut tx, &queue.job("default", *id))
                    .await
                    .unwrap()
            );
        }

        let mut runs = Runs::start(&queue);
        let (started, end) = runs.next().await;
        assert_eq!(started, running, "{level}");

        // Above READ COMMITTED, PostgreSQL fails a transaction that meets a changed job.
        let running = queue.job("default", running);
        let mut late = begin(&database, level).await;
        assert!(!cancel::<D>(&mut late, &running).await.unwrap());
        drop(end);
        until("the running job ends", async || !is_live(&running).await).await;
        assert!(!cancel::<D>(&mut late, &running).await.unwrap());

        runs.pass_by(&queue).await;
        let neighbour = queue.enqueue(Refresh).unique_by("middle").await.unwrap();
        assert_eq!(runs.next().await.0, neighbour.id(), "{level}");

        D::execute(&mut late, "ROLLBACK").await;
        D::execute(&mut tx, "ROLLBACK").await;
        for _ in &due {
            assert!(due.contains(&runs.next().await.0), "{level}");
        }
        runs.stop(&queue).await;
    }

    database.remove().await;
}

pub async fn a_second_cancellation_waits_for_the_first<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let mut first = database.connection().await;
    let mut second = database.connection().await;

    for end in ENDS {
        let job = queue.job("default", queue.enqueue(Refresh).await.unwrap().id());
        D::execute(&mut first, "BEGIN").await;
        D::execute(&mut second, "BEGIN").await;
        assert!(cancel::<D>(&mut first, &job).await.unwrap());

        {
            let mut again = pin!(cancel::<D>(&mut second, &job));
            assert!(
                timeout(Duration::from_millis(200), &mut again)
                    .await
                    .is_err()
            );
            D::execute(&mut first, end).await;
            assert_eq!(again.await.unwrap(), end == "ROLLBACK");
        }
        D::execute(&mut second, "COMMIT").await;
        assert!(!is_live(&job).await);
    }

    database.remove().await;
}

pub async fn a_committed_cancellation_ends_the_batch<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let member = queue.enqueue(Refresh).queue("q").tracked(LEASE);
    let batch = queue
        .batch("one")
        .on_end(Refresh)
        .enqueue_all([member])
        .await
        .unwrap();

    let member = queue
        .jobs()
        .queue("q")
        .list()
        .next()
        .await
        .unwrap()
        .unwrap();
    let member = queue.job("q", member.id());

    let mut tx = begin(&database, LEVELS[1]).await;
    assert!(cancel::<D>(&mut tx, &member).await.unwrap());
    assert_eq!(member.status().await.unwrap(), JobStatus::Waiting);
    D::execute(&mut tx, "COMMIT").await;

    let result = member.result::<()>(HANG).await;
    assert!(
        matches!(result, Err(Error::NoResult { status, .. }) if *status == JobStatus::Cancelled)
    );

    let mut runs = Runs::start(&queue);
    drop(runs.next().await);
    assert_eq!(batch.status().await.unwrap().pending, 0);
    runs.stop(&queue).await;
    database.remove().await;
}

pub async fn a_refused_cancellation_changes_nothing<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let mut flow = queue.workflow("two");
    let first = flow.add("first", Refresh).id();
    flow.add("second", Refresh).after(first);
    let jobs = flow.enqueue().await.unwrap().jobs().await.unwrap();

    let with_store = queue.with_state(Arc::new(MemoryDriver::new()));
    let in_memory = Queue::new(MemoryDriver::new());
    let mut tx = begin(&database, LEVELS[0]).await;
    for (job, reason) in [
        (queue.job("default", jobs[1].id), "waits in its workflow"),
        (with_store.job("default", jobs[0].id), "`state.url`"),
        (
            in_memory.job("default", jobs[0].id),
            "`memory` does not support cancel_in",
        ),
    ] {
        let error = cancel::<D>(&mut tx, &job).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    D::execute(&mut tx, "COMMIT").await;

    let mut runs = Runs::start(&queue);
    for job in jobs {
        assert_eq!(runs.next().await.0, job.id);
    }
    runs.stop(&queue).await;
    database.remove().await;
}
