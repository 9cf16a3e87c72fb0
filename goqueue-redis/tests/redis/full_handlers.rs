//! A full server drains by itself, whatever its jobs store. Other producers are still refused.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use goqueue_core::{
    BulkHandler, Config, Handler, Job, JobContext, JobError, JobResult, Jobs, Queue, Worker,
    WorkerHandle, bulk,
    dead_letter::DeadReason,
    driver::{JobState, PageRequest, QueueStats},
    queue::on_behalf_of_job,
};
use serde::{Deserialize, Serialize};

use crate::support::*;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Act {
    Nothing,
    Enqueue,
    /// With the program's own handle, and not that of the context.
    EnqueueWithState,
    EnqueueInTask,
    EnqueueInThread,
    EnqueueUnique,
    Replace,
    EnqueueAll,
    Batch,
    Workflow,
    Child,
    StepsAndResult,
    Restart,
    /// Five successors that are as large as the job.
    FanOut,
    FanOutElsewhere,
    /// 12 MB of successors, one call at a time.
    Newsletter,
    /// Successors until one is refused.
    Endless,
    /// Two jobs like itself.
    Multiply,
    /// Fails with an error of 4 KB.
    Fail,
    Die,
}

#[derive(Clone, Serialize, Deserialize)]
struct Page {
    act: Act,
    text: String,
}

impl Job for Page {
    const NAME: &'static str = "page";
}

fn page(act: Act, size: usize) -> Page {
    let text = "x".repeat(size);
    Page { act, text }
}

impl Handler for Page {
    async fn handle(self, cx: JobContext) -> JobResult {
        let queue = cx.queue_handle();
        let small = || page(Act::Nothing, 0);
        let large = vec![page(Act::Nothing, self.text.len()); 5];

        match self.act {
            Act::Nothing => {}
            Act::Enqueue => drop(queue.enqueue(small()).await?),
            Act::EnqueueWithState => drop(cx.state::<Queue>()?.enqueue(small()).await?),
            Act::EnqueueInTask => drop(tokio::spawn(queue.enqueue(small()).into_future()).await??),
            Act::EnqueueInThread => {
                let enqueue = cx.state::<Queue>()?.enqueue(small()).into_future();
                let runtime = tokio::runtime::Handle::current();
                cx.blocking(move || runtime.block_on(enqueue)).await?;
            }
            Act::EnqueueUnique => drop(queue.enqueue(small()).unique_by(cx.id()).await?),
            Act::Replace => drop(queue.enqueue(small()).unique_by(cx.id()).replace().await?),
            Act::EnqueueAll => drop(queue.enqueue_all([small(), small()]).await?),
            Act::Batch => {
                let batch = queue.batch("pages").on_success(small());
                batch.enqueue_all([small(), small()]).await?;
            }
            Act::Workflow => {
                let mut flow = queue.workflow("pages");
                let first = flow.add("first", small()).id();
                flow.add("second", small()).after(first);
                flow.enqueue().await?;
            }
            Act::Child => cx.call::<()>("child", small()).await?,
            Act::StepsAndResult => {
                let read = cx.step("read", || async { Ok::<_, JobError>(7) }).await?;
                cx.sleep("pause", Duration::from_millis(1)).await?;
                cx.output(&read)?;
            }
            Act::Restart => return cx.restart_with(small()),
            Act::FanOut => drop(queue.enqueue_all(large).await?),
            Act::FanOutElsewhere => drop(queue.enqueue_all(large).queue("other").await?),
            Act::Newsletter => {
                for _ in 0..120 {
                    queue
                        .enqueue(page(Act::Nothing, 100_000))
                        .delay(HOUR)
                        .await?;
                }
            }
            Act::Endless => loop {
                queue
                    .enqueue(page(Act::Nothing, 500_000))
                    .delay(HOUR)
                    .await?;
            },
            Act::Multiply => drop(queue.enqueue_all([self.clone(), self]).await?),
            Act::Fail => return Err(JobError::retry_in(HOUR, "état: ".repeat(600))),
            Act::Die => return Err(JobError::permanent("état: ".repeat(600))),
        }
        Ok(())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Row;

impl Job for Row {
    const NAME: &'static str = "row";
}

impl Handler for Row {
    async fn handle(self, cx: JobContext) -> JobResult {
        bulk::handle::<Self>(cx, 5, Duration::from_millis(10)).await
    }
}

impl BulkHandler for Row {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        let queue = jobs.state::<Queue>()?;
        queue.enqueue(page(Act::Nothing, 0)).await?;
        Ok(())
    }
}

/// A server with a backlog, which stays full even when that is gone.
struct Full {
    server: Server,
    queue: Queue,
}

impl Full {
    async fn with(jobs: Vec<impl Job>, settings: &str) -> Self {
        let server = Server::with(&["--appendonly", "no"]).await;
        let config = Config::from_toml(settings).unwrap();
        let config = config.with_driver(&*server.url());
        let queue = guarded(Queue::connect(&config)).await.unwrap();

        queue.enqueue_all(jobs).tracked(HOUR).await.unwrap();
        server.ask("CONFIG SET maxmemory 1").await;
        Self { server, queue }
    }

    /// Starts a worker with a connection of its own.
    async fn start(&self, serves: &[&str]) -> WorkerHandle {
        let queue = Queue::connect(self.queue.config()).await.unwrap();
        let mut worker = Worker::builder(&queue)
            .only_registered()
            .register::<Page>()
            .register::<Row>();
        for name in serves {
            worker = worker.queue(*name, 1);
        }

        let worker = worker.state(queue).build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        handle
    }

    async fn stats(&self, name: &str) -> QueueStats {
        let inspect = self.queue.inspect().unwrap();
        inspect.stats(&queue(name)).await.unwrap()
    }

    async fn drained(&self) {
        let is_empty = async |name| self.stats(name).await == QueueStats::default();
        until(async || is_empty("default").await && is_empty("other").await).await;

        let refused = self.queue.enqueue(page(Act::Nothing, 0)).await.unwrap_err();
        assert!(refused.is_backend_full() && refused.is_transient());
    }
}

#[tokio::test]
async fn no_job_fails_whatever_it_stores() {
    use Act::*;
    // Each with the number of jobs that it leads to, including itself.
    let acts = [
        (Enqueue, 2),
        (EnqueueWithState, 2),
        (EnqueueInTask, 2),
        (EnqueueInThread, 2),
        (EnqueueUnique, 2),
        (Replace, 2),
        (EnqueueAll, 3),
        (Batch, 4),
        (Workflow, 3),
        (Child, 2),
        (StepsAndResult, 1),
        (Restart, 1),
    ];
    for settings in ["", "finished.keep = '1h'"] {
        let jobs = acts.iter().flat_map(|(act, _)| vec![page(*act, 2_000); 10]);
        let full = Full::with(Vec::from_iter(jobs), settings).await;
        let worker = full.start(&["default"]).await;

        let all: u64 = acts.iter().map(|(_, jobs)| jobs * 10).sum();
        until(async || worker.stats().succeeded >= all || worker.stats().failed() > 0).await;
        assert_eq!(
            worker.stats().failed(),
            0,
            "{:?}",
            full.stats("default").await
        );
        full.drained().await;
    }
}

#[tokio::test]
async fn errors_are_cut_only_while_the_server_is_full() {
    for is_full in [true, false] {
        let full = Full::with(vec![page(Act::Fail, 0), page(Act::Die, 0)], "").await;
        if !is_full {
            full.server.ask("CONFIG SET maxmemory 0").await;
        }
        full.start(&["default"]).await;
        let has_failed = |stats: QueueStats| (stats.scheduled, stats.dead) == (1, 1);
        until(async || has_failed(full.stats("default").await)).await;

        let inspect = full.queue.inspect().unwrap();
        let name = queue("default");
        let retries = inspect.peek(&name, JobState::Scheduled, PageRequest::first(1));
        let retry = retries.await.unwrap().items.remove(0);
        let letters = inspect.dead_letters(&name, PageRequest::first(1));
        let letter = letters.await.unwrap().items.remove(0);

        assert_eq!(letter.reason, DeadReason::Permanent);
        for error in [retry.last_error.unwrap(), letter.error] {
            assert!(error.starts_with("état: état: "), "{error}");
            assert_eq!(error.len() < 210, is_full, "{error}");
        }
    }
}

#[tokio::test]
async fn a_bulk_handler_may_enqueue_too() {
    let full = Full::with(vec![Row; 20], "").await;
    let worker = full.start(&["default"]).await;

    full.drained().await;
    assert_eq!(worker.stats().retried, 0);
}

#[tokio::test]
async fn successors_may_outgrow_the_bound_in_all() {
    // 10 MB of successors in all.
    let full = Full::with(vec![page(Act::FanOut, 4_000); 500], "").await;
    let worker = full.start(&["default"]).await;

    until(async || worker.stats().succeeded == 500 * 6).await;
    full.drained().await;
}

#[tokio::test]
async fn successors_go_first_when_half_of_the_bound_is_used() {
    let full = Full::with(vec![page(Act::Nothing, 0)], "").await;
    let mut ids = Vec::new();
    for size in [800_000, 800_000, 800_000, 0] {
        let enqueue = full.queue.enqueue(page(Act::Nothing, size)).into_future();
        ids.push(on_behalf_of_job(enqueue).await.unwrap().id());
    }

    let driver = connect(&full.server.url()).await;
    let order = take(&driver, "default", 5).await;
    let order = Vec::from_iter(order.iter().map(|job| job.lease.id));
    assert_eq!((order[0], &order[2..]), (ids[3], &ids[..3]));
}

#[tokio::test]
async fn successors_may_go_to_the_workers_of_another_service() {
    let full = Full::with(vec![page(Act::FanOutElsewhere, 4_000); 500], "").await;
    let first = full.start(&["default"]).await;
    until(async || first.stats().retried > 0).await;

    full.start(&["other"]).await;
    full.drained().await;
    assert_eq!(first.stats().succeeded, 500);
}

#[tokio::test]
async fn jobs_that_multiply_without_end_are_refused() {
    // More than 4 MiB, so only the count of the process decides. A shorter queue also takes the
    // successors of all runs that find it short at the same time, and timing decides how many do.
    const FIRST: u64 = 450;
    let full = Full::with(vec![page(Act::Multiply, 10_000); FIRST as usize], "").await;
    let before = full.server.info("used_memory").await;
    let worker = full.start(&["default"]).await;

    // Each job has been refused by then.
    until(async || worker.stats().retried > 1_000).await;
    let stats = full.stats("default").await;
    let added = stats.ready + stats.scheduled + stats.running - FIRST;

    // A job has 10,000 to 10,400 bytes, and the last call that is allowed stores two.
    let limit = 4 << 20;
    let allowed = limit / 10_400..=limit / 10_000 + 2;
    assert!(allowed.contains(&added), "{stats:?}");
    assert!(full.server.info("used_memory").await - before < 10 << 20);
}

#[tokio::test]
async fn beyond_the_bound_only_a_short_queue_takes_successors() {
    let full = Full::with(vec![page(Act::Nothing, 0)], "").await;

    // The first queue uses up the bound, and the second is short until it holds as much.
    for name in ["default", "other"] {
        for number in 1..=6 {
            let enqueue = full.queue.enqueue(page(Act::Nothing, 1_000_000));
            let result = on_behalf_of_job(enqueue.queue(name).into_future()).await;
            assert_eq!(result.is_ok(), number <= 5, "{name} {number}: {result:?}");
        }
    }
}

#[tokio::test]
async fn a_run_that_has_begun_to_store_successors_may_finish() {
    let full = Full::with(vec![page(Act::Newsletter, 0)], "").await;
    let worker = full.start(&["default"]).await;

    until(async || worker.stats().succeeded + worker.stats().retried > 0).await;
    assert_eq!(worker.stats().retried, 0);
    assert_eq!(full.stats("default").await.scheduled, 120);
}

#[tokio::test]
async fn one_run_cannot_store_without_end() {
    let full = Full::with(vec![page(Act::Endless, 0)], "").await;
    let worker = full.start(&["default"]).await;

    until(async || worker.stats().retried > 1).await;
    // 32 MiB are 68 successors, and the job itself waits for its retry.
    let stats = full.stats("default").await;
    assert_eq!(stats.scheduled + stats.ready + stats.running, 69);
}
