//! Kubernetes sends SIGTERM, and SIGKILL 30 seconds later.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc,
    },
    time::Duration,
};

use goqueue_core::{
    JobContext, JobResult, Queue, QueueName, Worker,
    driver::{Driver, JobState, PageRequest},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::{
    task::yield_now,
    time::{Instant, advance, sleep},
};

use super::fleet::{Fleet, MINUTE, SECOND, Work};
use crate::wrap::{Faults, FaultyDriver, Op};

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

/// Returns whether two long jobs run at once after four deploys that have each killed their worker.
async fn run_together_after_deploys(blocks: bool) -> bool {
    let backend: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let jobs = vec![Work::Takes(MINUTE * 20); 2];
    let queue = Queue::new(FaultyDriver::new(Arc::clone(&backend)));
    queue.enqueue_all(jobs).await.unwrap();

    let mut running = 0;
    for _ in 0..5 {
        let driver = FaultyDriver::new(Arc::clone(&backend));
        let connection = driver.faults();
        let started = Arc::new(AtomicUsize::new(0));
        // The threads end when the sender is dropped, with their process.
        let (process, exit) = mpsc::channel::<()>();

        let state = (Arc::clone(&started), Arc::new(Mutex::new(exit)));
        let convert = move |_: Work, cx: JobContext| async move {
            let (started, exit) = state;
            started.fetch_add(1, Relaxed);
            if blocks {
                let _ = cx.blocking(move || exit.lock().recv()).await;
            }
            std::future::pending::<JobResult>().await
        };
        let worker = Worker::builder(&Queue::new(driver)).only_registered();
        let worker = worker.handle(convert).build().unwrap();
        let handle = worker.handle();
        let run = tokio::spawn(worker.run());

        pass(MINUTE * 2).await;
        running = started.load(Relaxed);
        if blocks {
            handle.shutdown();
            pass(SECOND * 30).await;
        }
        connection.cut().await;
        run.abort();
        drop(process);
    }
    running == 2
}

/// A paused clock does not move by itself while a thread of the runtime blocks.
async fn pass(time: Duration) {
    for _ in 0..time.as_millis() / 250 {
        advance(SECOND / 4).await;
        for _ in 0..10 {
            yield_now().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deploys_make_no_suspect_of_a_job_whose_thread_cannot_be_stopped() {
    assert!(run_together_after_deploys(true).await);
    // Without a shutdown before each kill, the jobs may be the cause.
    assert!(!run_together_after_deploys(false).await);
}
