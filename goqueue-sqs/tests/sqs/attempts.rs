//! Jobs do not lose their attempts to polls or to other jobs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue_conformance::wrap::{FaultControl, Faults, FaultyDriver};
use goqueue_core::{
    Handler, Job, JobContext, JobResult, Queue, Worker, WorkerBuilder,
    driver::{Driver, NewJob, PageRequest, Verdict},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::support::*;

#[derive(Serialize, Deserialize)]
struct Work {
    kills: bool,
}

impl Job for Work {
    const NAME: &'static str = "work";
}

/// The attempt of each run that has ended.
type Runs = Arc<Mutex<Vec<u32>>>;

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        if self.kills {
            cx.state::<FaultControl>()?.cut().await;
            cx.state::<Arc<Notify>>()?.notify_one();
            return std::future::pending().await;
        }
        sleep(Duration::from_millis(300)).await;
        cx.state::<Runs>()?.lock().unwrap().push(cx.attempt());
        Ok(())
    }
}

fn worker(queue: &Queue, runs: &Runs) -> WorkerBuilder {
    Worker::builder(queue)
        .only_registered()
        .register::<Work>()
        .state(Arc::clone(runs))
}

#[tokio::test]
async fn of_ten_jobs_only_the_one_that_kills_workers_dies() {
    let url = MINISTACK.url(Kind::Standard);
    let (admin, runs, driver) = (client(&url).await, Runs::default(), connect(&url).await);
    let killer = admin
        .enqueue(Work { kills: true })
        .max_attempts(3)
        .await
        .unwrap()
        .id();
    let others = (0..9).map(|_| Work { kills: false });
    admin.enqueue_all(others).max_attempts(3).await.unwrap();
    // To SQS, these are three crashes with all jobs.
    for _ in 0..3 {
        let jobs = take(&driver, "default", 10).await;
        assert_eq!(jobs.len(), 10);
        for job in jobs {
            settle(&driver, &job.lease, retry(Duration::ZERO)).await;
        }
    }
    let mut crashes = 0;
    let supervise = async {
        loop {
            let (line, crashed) = (
                FaultyDriver::new(Arc::new(driver.clone())),
                Arc::new(Notify::new()),
            );
            let faults = line.faults();
            let worker = worker(&Queue::new(line), &runs)
                .concurrency(10)
                .lease(Duration::from_secs(10));
            let worker = worker.state(faults).state(Arc::clone(&crashed));
            tokio::select! {
                ended = worker.build().unwrap().run() => panic!("{ended:?}"),
                () = crashed.notified() => crashes += 1,
            }
        }
    };
    let (inspect, name) = (admin.inspect().unwrap(), queue("default"));
    let all_end = async {
        while inspect.stats(&name).await.unwrap().dead as usize + runs.lock().unwrap().len() < 10 {
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        () = supervise => {}
        ended = timeout(PATIENCE, all_end) => ended.unwrap(),
    }
    let dead = inspect
        .dead_letters(&name, PageRequest::first(10))
        .await
        .unwrap();
    assert_eq!(
        Vec::from_iter(dead.items.iter().map(|dead| dead.id)),
        [killer]
    );
    assert_eq!(crashes, 1);
}

/// Gives 16 jobs in the first `used` of four queues to idle workers, and then one job in each other
/// queue.
async fn first_runs(workers: usize, slots: usize, used: usize) {
    const QUEUES: [&str; 4] = ["a", "b", "c", "d"];
    let url = MINISTACK.url(Kind::Fifo);
    let (producer, proxy) = (client(&url).await, Proxy::before(&url).await);
    let (runs, mut running) = (Runs::default(), JoinSet::new());
    for _ in 0..workers {
        let worker = worker(&client(&proxy.through(&url)).await, &runs).concurrency(slots);
        let worker = QUEUES
            .iter()
            .fold(worker, |worker, name| worker.queue(*name, 1));
        running.spawn(worker.build().unwrap().run());
    }
    until(|| proxy.polls() >= workers * 4).await;
    for (n, at) in (0..16).map(|n| n % used).chain(used..4).enumerate() {
        let job = producer.enqueue(Work { kills: false }).queue(QUEUES[at]);
        job.ordering_key(n.to_string()).await.unwrap();
    }
    until(|| runs.lock().unwrap().len() == 20 - used).await;
    assert_eq!(*runs.lock().unwrap(), vec![1; 20 - used]);
    let hidden = proxy.requests("ChangeMessageVisibilityBatch");
    let mut hidden = hidden
        .iter()
        .flat_map(|call| call["Entries"].as_array().unwrap());
    assert!(
        hidden.all(|job| job["VisibilityTimeout"] != 0),
        "a job was put back"
    );
}

#[tokio::test]
async fn one_slot_for_four_queues_spends_no_attempt() {
    tokio::join!(first_runs(1, 1, 4), first_runs(2, 1, 4));
}

#[tokio::test]
async fn a_backlog_leaves_slots_for_the_polls_of_other_queues() {
    tokio::join!(
        first_runs(1, 4, 1),
        first_runs(2, 2, 1),
        first_runs(2, 5, 2)
    );
}

#[tokio::test]
async fn a_job_that_a_worker_gives_back_keeps_its_attempt_and_its_order() {
    let url = MINISTACK.url(Kind::Fifo);
    let (driver, other) = (connect(&url).await, connect(&url).await);
    let ordered = |body| NewJob {
        ordering_key: Some("k".into()),
        ..job("ordered", body)
    };
    let jobs = vec![ordered("first"), ordered("second"), job("plain", "first")];
    driver.push(jobs).await.unwrap();
    for (name, taker) in [("ordered", &driver), ("plain", &other)] {
        for attempt in 1..=3 {
            let lease = next(&driver, name, PATIENCE).await.lease.without_place();
            let delay = Duration::ZERO;
            settle(&driver, &lease, Verdict::Release { delay }).await;
            let job = next(taker, name, PATIENCE).await;
            assert_eq!((&*job.body, job.attempt), (&b"first"[..], attempt));
            settle(taker, &job.lease, retry(delay)).await;
        }
    }
}

#[tokio::test]
async fn a_snooze_spends_no_attempt_in_any_process() {
    for key in [None, Some("k")] {
        let url = MINISTACK.url(Kind::Fifo);
        let drivers = [connect(&url).await, connect(&url).await];
        let state = goqueue_conformance::MemoryDriver::new();
        // Only a job with an ordering key needs the store.
        for driver in drivers.iter().filter(|_| key.is_some()) {
            driver.share_state_through(Arc::new(state.clone()));
        }
        let keyed = |body| NewJob {
            ordering_key: key.map(Into::into),
            ..job("q", body)
        };
        let jobs = [keyed("first")]
            .into_iter()
            .chain(key.map(|_| keyed("second")));
        drivers[0].push(jobs.collect()).await.unwrap();
        let snooze = || Verdict::Release {
            delay: Duration::from_secs(1),
        };
        let runs = [
            (1, snooze()),
            (1, snooze()),
            (1, retry(Duration::ZERO)),
            (2, snooze()),
            (2, Verdict::Ack),
        ];
        for (driver, (attempt, verdict)) in drivers.iter().cycle().zip(runs) {
            let job = next(driver, "q", PATIENCE).await;
            assert_eq!((&*job.body, job.attempt), (&b"first"[..], attempt));
            settle(driver, &job.lease.without_place(), verdict).await;
        }
    }
}

#[tokio::test]
async fn another_process_is_told_of_a_duplicate_after_the_first_job_has_ended() {
    let url = MINISTACK.url(Kind::Fifo);
    let state = Arc::new(goqueue_conformance::MemoryDriver::new());
    let one = client(&url).await.with_state(state.clone());
    let other = client(&url).await.with_state(state);
    let enqueue = |queue: &Queue, value| queue.enqueue(Work { kills: false }).unique_by(value);
    let first = enqueue(&one, 7).await.unwrap().id();
    let report = worker(&one, &Runs::default())
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
    assert_eq!(report.finished, 1);
    assert_eq!(
        enqueue(&other, 7).await.unwrap(),
        goqueue_core::Enqueued::Duplicate(first)
    );
    assert!(!enqueue(&other, 8).await.unwrap().is_duplicate());
}
