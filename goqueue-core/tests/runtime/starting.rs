//! Workers poll each job once before it becomes a task. Whatever a handler does in that first poll,
//! the other jobs go on.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    future::pending,
    sync::{Arc, Mutex, OnceLock, mpsc},
    time::Duration,
};

use goqueue_core::{
    Handler, Job, JobContext, JobResult, Queue, QueueName, Report, Worker, WorkerHandle,
    driver::QueueStats,
};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};
use tokio::{
    task::yield_now,
    time::{sleep, timeout},
};

/// A job, with times in milliseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Work {
    Succeed,
    Panic,
    Yield,
    Sleep(u64),
    /// Blocks its thread until another job has succeeded.
    Block,
    /// Never ends, and blocks its thread when it is dropped.
    BlockOnDrop(u64),
    ShutDownWorker,
    AbortWorker,
}

impl Job for Work {
    const NAME: &'static str = "work";
}

/// What the handlers share with the tests.
#[derive(Clone, Default)]
struct State {
    worker: Arc<OnceLock<WorkerHandle>>,
    /// The jobs that have succeeded, in that order.
    done: Arc<Mutex<Vec<Work>>>,
}

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        let state = cx.state::<State>()?;
        match self {
            Self::Succeed => {}
            Self::Panic => panic!("before the first await"),
            Self::Yield => yield_now().await,
            Self::Sleep(millis) => sleep(Duration::from_millis(millis)).await,
            Self::Block => {
                for _ in 0..60_000 {
                    if !state.done.lock().unwrap().is_empty() {
                        break;
                    }
                    block(1);
                }
            }
            Self::BlockOnDrop(millis) => {
                let _blocking = BlocksOnDrop(millis);
                pending::<()>().await;
            }
            Self::ShutDownWorker => state.worker.get().unwrap().shutdown(),
            Self::AbortWorker => state.worker.get().unwrap().abort(),
        }
        state.done.lock().unwrap().push(self);
        Ok(())
    }
}

struct BlocksOnDrop(u64);

impl Drop for BlocksOnDrop {
    fn drop(&mut self) {
        block(self.0);
    }
}

fn block(millis: u64) {
    let (_sender, receiver) = mpsc::channel::<()>();
    let _ = receiver.recv_timeout(Duration::from_millis(millis));
}

/// Creates a worker whose handlers can stop it.
fn worker(queue: &Queue) -> (Worker, State) {
    let state = State::default();
    let worker = Worker::builder(queue)
        .only_registered()
        .register::<Work>()
        .state(state.clone())
        .concurrency(1_000)
        .build()
        .unwrap();
    assert!(state.worker.set(worker.handle()).is_ok());
    (worker, state)
}

async fn queue_with(jobs: impl IntoIterator<Item = Work>) -> Queue {
    let queue = Queue::new(MemoryDriver::new());
    queue.enqueue_all(jobs).max_attempts(1).await.unwrap();
    queue
}

async fn stats(queue: &Queue) -> QueueStats {
    let name = QueueName::new("default").unwrap();
    queue.inspect().unwrap().stats(&name).await.unwrap()
}

async fn panicking_jobs_fail() {
    let jobs = [Work::Panic, Work::Succeed, Work::Sleep(1)];
    let queue = queue_with(jobs.into_iter().cycle().take(300)).await;
    let report = worker(&queue).0.drain().await.unwrap();
    assert_eq!(
        (report.finished, report.failed, report.abandoned),
        (300, 100, 0)
    );
    assert_eq!(stats(&queue).await.dead, 100);
}

#[tokio::test]
async fn panicking_jobs_fail_on_one_thread() {
    panicking_jobs_fail().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panicking_jobs_fail_on_two_threads() {
    panicking_jobs_fail().await;
}

/// A job that waits becomes a task. It must not wait for the next job, which blocks the thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_does_not_wait_for_one_that_blocks() {
    for _ in 0..15 {
        let queue = queue_with([Work::Yield, Work::Block]).await;
        let (worker, state) = worker(&queue);
        worker.drain().await.unwrap();
        let done = state.done.lock().unwrap();
        assert!(matches!(done[..], [Work::Yield, Work::Block]), "{done:?}");
    }
}

/// Runs these jobs until one stops the worker.
async fn until_stopped(jobs: Vec<Work>) -> (Report, QueueStats) {
    let queue = queue_with(jobs).await;
    let report = timeout(Duration::from_secs(5), worker(&queue).0.run()).await;
    (report.unwrap().unwrap(), stats(&queue).await)
}

#[tokio::test(start_paused = true)]
async fn a_stopping_worker_releases_the_jobs_it_has_not_started() {
    for stop in [Work::ShutDownWorker, Work::AbortWorker] {
        let jobs = [vec![stop], vec![Work::Succeed; 9]].concat();
        let (report, stats) = until_stopped(jobs).await;
        assert_eq!(
            (report.finished, report.released, report.abandoned),
            (1, 9, 0)
        );
        assert_eq!((stats.ready, stats.running), (9, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_aborted_worker_releases_jobs_that_take_long_to_drop() {
    let jobs = vec![
        Work::BlockOnDrop(100),
        Work::Sleep(60_000),
        Work::AbortWorker,
    ];
    let (report, stats) = until_stopped(jobs).await;
    assert_eq!(
        (report.finished, report.released, report.abandoned),
        (1, 2, 0)
    );
    assert_eq!((stats.ready, stats.running), (2, 0));
}
