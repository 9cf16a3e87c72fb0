//! Handlers block both threads of their worker for longer than a lease, in all.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
};

use goqueue::{Job, JobContext, JobResult, Queue, Worker};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{SECOND, connect, until};
use crate::support::unique;

const JOBS: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
struct Resize {
    awaits_first: bool,
}

impl Job for Resize {
    const NAME: &'static str = "resize";
}

fn worker(queue: &Queue, name: &str, runs: Arc<AtomicUsize>) -> Worker {
    let resize = move |job: Resize, _: JobContext| async move {
        if job.awaits_first {
            sleep(SECOND / 10).await;
        }
        runs.fetch_add(1, Relaxed);
        #[expect(clippy::disallowed_methods, reason = "the mistake under test")]
        thread::sleep(SECOND * 5);
        JobResult::Ok(())
    };

    let worker = Worker::builder(queue).only_registered().handle(resize);
    worker.queue(name, 1).build().unwrap()
}

/// Returns what the worker has logged.
async fn runs_once(variable: &str, awaits_first: bool) -> String {
    let log = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(unique());
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(Arc::new(std::fs::File::create(&log).unwrap()));
    // Each test has a process of its own.
    subscriber.with_max_level(tracing::Level::WARN).init();

    let queue = connect(variable).await;
    let name = unique();
    let jobs = queue.enqueue_all(vec![Resize { awaits_first }; JOBS]);
    jobs.queue(&name).await.unwrap();

    let runs = Arc::new(AtomicUsize::new(0));
    let worker = worker(&queue, &name, Arc::clone(&runs));
    let handle = worker.handle();
    tokio::spawn(worker.run());
    until(async || handle.stats().succeeded == JOBS as u64).await;

    assert_eq!(runs.load(Relaxed), JOBS);
    let logged = std::fs::read_to_string(&log).unwrap();
    std::fs::remove_file(log).unwrap();
    logged
}

fn names_the_job(logged: &str) {
    let warns = |line: &str| line.contains("`cx.blocking`") && line.contains(r#"name="resize""#);
    assert!(logged.lines().any(warns), "{logged}");
    assert!(!logged.contains("lease lost"), "{logged}");
    assert!(!logged.contains("lease expired"), "{logged}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a server: `cargo xtask test`"]
async fn leases_are_renewed_between_handlers_that_block_at_once() {
    names_the_job(&runs_once("GOQUEUE_TEST_REDIS_URL", false).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a server: `cargo xtask test`"]
async fn leases_are_renewed_between_handlers_that_block_later() {
    names_the_job(&runs_once("GOQUEUE_TEST_POSTGRES_URL", true).await);
}
