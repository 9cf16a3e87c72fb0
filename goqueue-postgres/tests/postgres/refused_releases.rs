//! A worker with one slot, on a database that takes no job back.

use std::time::Duration;

use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker, limit::Limit};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::support::*;

const JOBS: u32 = 1_000;

/// Only a release lowers the attempt. The sequence counts the refusals, since it is not rolled back.
const REFUSE: &str = "CREATE SEQUENCE refusals;
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN PERFORM nextval('refusals'); RAISE 'not now'; END $$;
    CREATE TRIGGER refuse BEFORE UPDATE ON goqueue_jobs
    FOR EACH ROW WHEN (NEW.attempt < OLD.attempt) EXECUTE FUNCTION refuse()";
const HAS_REFUSED: &str = "SELECT is_called::int::bigint FROM refusals";

#[derive(Serialize, Deserialize)]
struct Report(u32);

impl Job for Report {
    const NAME: &'static str = "report";
}

impl Handler for Report {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<mpsc::Sender<u32>>()?.send(self.0).await?;
        Ok(())
    }
}

#[tokio::test]
async fn prefetched_jobs_run_in_order_if_every_release_is_refused() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await);
    queue.enqueue_all((0..JOBS).map(Report)).await.unwrap();
    database.run(REFUSE).await;
    let (sender, mut reports) = mpsc::channel::<u32>(1);
    let worker = Worker::builder(&queue).only_registered().state(sender);
    let worker = worker.register::<Report>().concurrency(1).prefetch(50);
    let worker = worker.lease(Duration::from_secs(10)).build().unwrap();
    let drain = tokio::spawn(worker.drain());

    let mut has_refused = false;
    for number in 0..JOBS {
        assert_eq!(timeout(HANG, reports.recv()).await.unwrap(), Some(number));
        if !has_refused && number % 37 == 36 {
            // The running job waits for the channel meanwhile, so the prefetched ones are released.
            sleep(Duration::from_secs(2)).await;
            has_refused = database.number(HAS_REFUSED).await == 1;
        }
    }
    assert!(has_refused);
    let report = timeout(HANG, drain).await.unwrap().unwrap().unwrap();
    assert_eq!(report.finished, u64::from(JOBS));
    database.drop().await;
}

#[tokio::test]
async fn a_job_that_is_not_taken_back_holds_up_no_other_queue_and_keeps_its_place() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await);
    let start = |queue: &Queue, names: &[&str], sender| {
        let worker = Worker::builder(queue).only_registered().state(sender);
        let worker = (names.iter()).fold(worker, |worker, name| worker.queue(*name, 1));
        let worker = worker.register::<Report>().concurrency(1).build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        handle
    };
    // Another process fills the limit: its second job waits for room in the channel.
    let limit = Limit::new(["default", "blocker"]).concurrency(1);
    queue.set_limit("limit", limit).await.unwrap();
    let jobs = queue.enqueue_all((0..2).map(Report));
    jobs.queue("blocker").await.unwrap();
    let (sender, mut blocked) = mpsc::channel::<u32>(1);
    let blocker = start(&Queue::new(database.driver().await), &["blocker"], sender);
    let is_blocked = async || blocker.stats().finished() == 1 && blocker.stats().in_flight == 1;
    until("the limit is full", is_blocked).await;

    queue.enqueue_all((0..5).map(Report)).await.unwrap();
    database.run(REFUSE).await;
    let (sender, mut reports) = mpsc::channel::<u32>(1);
    let worker = start(&queue, &["default", "other"], sender);
    let has_refused = async || database.number(HAS_REFUSED).await == 1;
    until("a release is refused", has_refused).await;
    queue.enqueue(Report(9)).queue("other").await.unwrap();
    assert_eq!(timeout(HANG, reports.recv()).await.unwrap(), Some(9));

    blocked.recv().await.unwrap();
    for number in 0..5 {
        assert_eq!(timeout(HANG, reports.recv()).await.unwrap(), Some(number));
    }
    for worker in [worker, blocker] {
        worker.shutdown();
        worker.ended().await;
    }
    database.drop().await;
}
