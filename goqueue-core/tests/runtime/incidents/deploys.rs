//! Kubernetes sends SIGTERM, and SIGKILL 30 seconds later.

use std::sync::Arc;

use goqueue_core::{
    JobContext, JobResult, Queue, QueueName, Worker,
    driver::{JobState, PageRequest},
};
use goqueue_memory::MemoryDriver;
use tokio::time::{Instant, sleep};

use super::fleet::{Fleet, MINUTE, SECOND, Work};
use crate::wrap::{FaultyDriver, Op};

#[tokio::test(start_paused = true)]
async fn a_long_job_survives_any_number_of_deploys() {
    let mut fleet = Fleet::new();
    let job = fleet.enqueue(Work::Takes(MINUTE * 20)).await;
    fleet.send_mails("mail");

    let queue = QueueName::new("default").unwrap();
    for _ in 0..5 {
        assert!(fleet.deploy(MINUTE * 2).await.unwrap(), "it was killed");

        let inspect = fleet.queue.inspect().unwrap();
        let ready = inspect.peek(&queue, JobState::Ready, PageRequest::first(9));
        let ready = ready.await.unwrap().items;
        let attempts = Vec::from_iter(ready.iter().map(|job| job.attempts));
        assert_eq!(attempts, [0], "the job is back, and has lost nothing");
    }

    fleet.supervise(1);
    assert_eq!(fleet.dead_after(&[job]).await, [].into());
    assert!(fleet.seen.lock().longest_wait <= SECOND * 30);
}

#[tokio::test(start_paused = true)]
async fn a_worker_exits_in_time_even_if_its_backend_hangs() {
    let driver = FaultyDriver::new(Arc::new(MemoryDriver::new()));
    driver.faults().slow(Op::Settle, MINUTE * 60);
    let queue = Queue::new(driver);
    queue.enqueue(Work::Takes(MINUTE * 20)).await.unwrap();

    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.handle(|_: Work, _: JobContext| std::future::pending::<JobResult>());
    let signal = Instant::now() + MINUTE;
    let run = worker.build().unwrap().run_until(sleep(MINUTE));
    run.await.unwrap();

    assert!(signal.elapsed() < SECOND * 30, "{:?}", signal.elapsed());
}
