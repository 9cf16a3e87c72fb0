//! Running workers are listed.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Handler, Job, JobContext, JobOptions, JobResult, Queue, Worker, WorkerBuilder, async_trait,
    registry::RawHandler,
};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    meddling::records,
    rig::{Rig, every, pass},
    wrap::{FaultyDriver, Op},
};

#[derive(Debug, Serialize, Deserialize)]
struct Long;

impl Job for Long {
    const NAME: &'static str = "long";
    const QUEUE: &'static str = "films";
}

impl Handler for Long {
    async fn handle(self, _cx: JobContext) -> JobResult {
        sleep(Duration::from_secs(30)).await;
        Ok(())
    }
}

fn worker(queue: &Queue) -> Worker {
    let builder = Worker::builder(queue).only_registered().register::<Long>();
    builder.concurrency(3).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_listed_while_it_runs() {
    let queue = Queue::new(MemoryDriver::new());
    queue.enqueue(Long).await.unwrap();
    let running = tokio::spawn(worker(&queue).run_until(sleep(Duration::from_secs(60))));
    sleep(Duration::from_secs(8)).await;
    let workers = queue.fleet().await.unwrap().workers;
    assert_eq!(workers.len(), 1, "{workers:?}");
    let first = &workers[0];
    assert_eq!(
        (first.concurrency, first.running, first.finished),
        (3, 1, 0)
    );
    assert_eq!(first.queues[0].as_str(), "films");
    assert_eq!(first.process, std::process::id());
    assert!(!first.host.is_empty());

    sleep(Duration::from_secs(40)).await;
    let later = queue.fleet().await.unwrap().workers.remove(0);
    assert_eq!((later.running, later.finished), (0, 1));
    assert!(later.reported_at > first.reported_at && later.id == first.id);
    running.await.unwrap().unwrap();
    assert_eq!(queue.fleet().await.unwrap().workers, []);
}

#[tokio::test]
async fn a_killed_worker_disappears() {
    let queue = Queue::new(MemoryDriver::new());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    // Its runtime ends without giving it time to stop.
    runtime.spawn(worker(&queue).run());
    while queue.fleet().await.unwrap().workers.is_empty() {
        sleep(Duration::from_millis(100)).await;
    }
    runtime.shutdown_background();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(40)).await;
    assert_eq!(queue.fleet().await.unwrap().workers.len(), 1);
    tokio::time::advance(Duration::from_secs(21)).await;
    assert_eq!(queue.fleet().await.unwrap().workers, []);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_stops_before_the_reply_to_its_report_is_not_listed() {
    let driver = FaultyDriver::new(Arc::new(MemoryDriver::new()));
    driver.faults().lose(Op::StateWrite, usize::MAX);
    let queue = Queue::new(driver);
    let running = tokio::spawn(worker(&queue).run_until(sleep(Duration::from_secs(9))));
    sleep(Duration::from_secs(8)).await;
    assert_eq!(queue.fleet().await.unwrap().workers.len(), 1);
    running.await.unwrap().unwrap();
    assert_eq!(queue.fleet().await.unwrap().workers, []);
}

#[tokio::test(start_paused = true)]
async fn workers_that_start_together_need_few_writes() {
    #[cfg(feature = "simulation")]
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    for workers in [10, 100] {
        let rig = Rig::slow(10);
        for _ in 0..workers {
            rig.process().start(|worker| worker);
        }
        pass(4).await;
        let before = rig.faults.calls(Op::StateWrite);
        pass(2).await;
        let writes = rig.faults.calls(Op::StateWrite) - before;
        assert_eq!(rig.queue.fleet().await.unwrap().workers.len(), workers);
        assert!(writes <= 3 * workers, "{workers}: {writes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_job_shows_its_worker_and_its_start() {
    let queue = Queue::new(MemoryDriver::new());
    let first = queue.enqueue(Long).await.unwrap().id();
    let later = queue.enqueue(Long).delay(Duration::from_secs(15));
    later.await.unwrap();
    let running = tokio::spawn(worker(&queue).run_until(sleep(Duration::from_secs(60))));
    pass(25).await;
    let since = |seconds| queue.jobs().running_for(Duration::from_secs(seconds));
    assert_eq!(since(5).count().await.unwrap(), 2);
    assert_eq!(since(26).count().await.unwrap(), 0);
    let job = since(20).list().next().await.unwrap().unwrap();
    let (run, workers) = (job.run().unwrap(), queue.fleet().await.unwrap().workers);
    assert_eq!((job.id(), &run.worker), (first, &workers[0].id));
    assert_eq!(
        (&run.host, run.process),
        (&workers[0].host, std::process::id())
    );
    assert_eq!((run.running_for_ms + 500) / 1_000, 25);
    // The last report still has the job.
    pass(7).await;
    assert_eq!(since(20).count().await.unwrap(), 0);
    running.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_too_many_schedules_to_report_may_declare_any() {
    for (count, is_cut) in [(10, false), (30, true)] {
        let rig = Rig::new();
        let names = Vec::from_iter((0..count).map(|number| format!("{number:0100}")));
        let add = |worker, name: &String| every(1_000_000_000, name, worker);
        rig.start(|worker| names.iter().fold(worker, add));
        pass(8).await;

        let fleet = rig.queue.fleet().await.unwrap();
        assert!(names.iter().all(|name| fleet.may_declare(name)));
        assert_eq!(fleet.may_declare("other"), is_cut);
    }
}

#[derive(Serialize, Deserialize)]
struct Declaring;

impl Job for Declaring {
    const NAME: &'static str = "declaring";

    fn declared_options() -> Option<JobOptions> {
        let mut options = JobOptions::default();
        options.max_attempts = Some(7);
        Some(options)
    }
}

struct Raw;

#[async_trait]
impl RawHandler for Raw {
    async fn handle(&self, _: JobContext) -> JobResult {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_leaves_out_the_options_for_which_its_names_leave_no_room() {
    // Each name takes 20 bytes of 32 KiB.
    for (count, has_options) in [(10, true), (1_700, false)] {
        let rig = Rig::new();
        let add = |worker: WorkerBuilder, n| worker.register_raw(format!("raw{n:014}"), Raw);
        rig.start(|worker| {
            let worker = worker.handle(|_: Declaring, _| async { JobResult::Ok(()) });
            (0..count).fold(worker, add)
        });
        pass(8).await;

        let stored = records(&rig.queue, "worker")
            .await
            .remove(0)
            .record
            .unwrap();
        let report: Value = serde_json::from_slice(&stored.value).unwrap();
        assert_eq!(report["handles"][0], "declaring");
        assert_eq!(report["types"].get("declaring").is_some(), has_options);
    }
}
