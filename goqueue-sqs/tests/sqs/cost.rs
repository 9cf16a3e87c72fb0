//! The number of HTTP calls per job, and of an idle worker. On one thread, jobs that arrive
//! together end together, however slow the machine is.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::support::*;
use goqueue_conformance::MemoryDriver;
use goqueue_core::{
    Handler, Job, JobContext, JobResult, Queue, Worker,
    driver::{Driver, Inspect},
    limit::Limit,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

#[derive(Serialize, Deserialize)]
struct Quick {
    number: usize,
    text: String,
}

impl Job for Quick {
    const NAME: &'static str = "quick";
    const QUEUE: &'static str = "q";
}

impl Handler for Quick {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Count>()?.0.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Count(Arc<AtomicUsize>);

fn worker(queue: &Queue, count: &Count, concurrency: usize) -> Worker {
    Worker::builder(queue)
        .only_registered()
        .register::<Quick>()
        .queue("q", 1)
        .state(count.clone())
        .concurrency(concurrency)
        .lease(LEASE)
        .build()
        .unwrap()
}

fn deleted(proxy: &Proxy) -> usize {
    let calls = proxy.requests("DeleteMessageBatch");
    calls
        .iter()
        .map(|call| call["Entries"].as_array().unwrap().len())
        .sum()
}

fn jobs(count: usize) -> impl Iterator<Item = Quick> {
    let text = "x".repeat(70);
    (0..count).map(move |number| Quick {
        number,
        text: text.clone(),
    })
}

#[tokio::test]
async fn a_job_of_a_full_queue_costs_a_third_of_a_call() {
    const JOBS: usize = 300;
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let queue = client(&proxy.through(&url)).await;
    queue.enqueue_all(jobs(1)).await.unwrap();
    proxy.reset();
    queue.enqueue_all(jobs(JOBS - 1)).await.unwrap();
    let count = Count::default();
    let worker = worker(&queue, &count, 20);
    tokio::spawn(worker.run());
    until(|| deleted(&proxy) == JOBS).await;
    let calls = proxy.calls();
    let each = calls.values().sum::<usize>() as f64 / JOBS as f64;
    println!("{each:.3} calls a job: {calls:?}");
    assert!(each <= 0.35, "{each:.3} calls a job: {calls:?}");
}

#[tokio::test]
async fn jobs_of_many_callers_share_calls() {
    const CALLERS: usize = 50;
    const EACH: usize = 10;
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let queue = client(&proxy.through(&url)).await;
    queue.enqueue_all(jobs(1)).await.unwrap();
    proxy.reset();
    let callers = (0..CALLERS).map(|_| {
        let queue = queue.clone();
        tokio::spawn(async move {
            for job in jobs(EACH) {
                queue.enqueue(job).await.unwrap();
            }
        })
    });
    for caller in callers.collect::<Vec<_>>() {
        caller.await.unwrap();
    }
    let calls = proxy.calls();
    let each = calls.values().sum::<usize>() as f64 / (CALLERS * EACH) as f64;
    println!("{each:.3} calls per enqueued job: {calls:?}");
    assert!(each <= 0.15, "{each:.3} calls per enqueued job: {calls:?}");
}

/// One call to receive it, and one to delete it. On a FIFO queue, another one finds that there are
/// no more.
#[tokio::test]
async fn a_job_of_an_idle_queue_costs_two_calls() {
    const JOBS: usize = 5;
    for (kind, each) in [(Kind::Standard, 2), (Kind::Fifo, 3)] {
        let url = MINISTACK.url(kind);
        let producer = client(&url).await;
        producer.enqueue_all(jobs(1)).await.unwrap();
        let proxy = Proxy::before(&url).await;
        let queue = client(&proxy.through(&url)).await;
        let count = Count::default();
        let worker = worker(&queue, &count, 10);
        tokio::spawn(worker.run());
        let acks = || proxy.calls().get("DeleteMessageBatch").copied();
        until(|| acks() == Some(1) && proxy.polls() > 0).await;
        let began = Instant::now();
        proxy.reset();
        for done in 1..=JOBS {
            let polls = proxy.polls();
            producer.enqueue_all(jobs(1)).await.unwrap();
            until(|| acks() == Some(done) && proxy.polls() > polls).await;
        }
        let calls = proxy.calls();
        println!("{JOBS} single jobs: {calls:?}");
        // A queue that was empty a second ago may be asked again.
        let most = JOBS * each + began.elapsed().as_secs() as usize;
        assert!(calls.values().sum::<usize>() <= most, "{calls:?}");
        assert_eq!(count.0.load(Ordering::SeqCst), JOBS + 1);
    }
}

#[tokio::test]
async fn receives_ask_for_no_more_than_there_are_slots() {
    let url = MINISTACK.url(Kind::Standard);
    let driver = connect(&url).await;
    let all = (0..25).map(|n| job("q", format!("{n}"))).collect();
    driver.push(all).await.unwrap();
    for (max, hidden) in [(3, 3), (1, 4), (12, 16)] {
        assert_eq!(take(&driver, "q", max).await.len(), max);
        let stats = driver.stats(&queue("q")).await.unwrap();
        assert_eq!((stats.running, stats.ready), (hidden, 25 - hidden));
    }
}

#[tokio::test]
async fn an_idle_worker_makes_three_calls_a_minute() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let queue = client(&proxy.through(&url)).await;
    queue.enqueue_all(jobs(1)).await.unwrap();
    let count = Count::default();
    let worker = worker(&queue, &count, 4);
    let began = Instant::now();
    tokio::spawn(worker.run());
    until(|| deleted(&proxy) == 1 && proxy.polls() > 0).await;
    let before = proxy.requests("ReceiveMessage").len();
    sleep(Duration::from_secs(3)).await;
    let receives = proxy.requests("ReceiveMessage");
    let longest = receives
        .iter()
        .filter_map(|receive| receive["WaitTimeSeconds"].as_u64())
        .max()
        .unwrap();
    // The poll is shorter by the time that its reservation has already taken.
    assert!(longest + began.elapsed().as_secs() >= 20, "{receives:?}");
    let ended = began.elapsed().as_secs() as usize / 15;
    assert!(receives.len() <= before + 2 * ended, "{receives:?}");
}

/// One in seven responses is lost or replaced with a 500.
#[tokio::test]
async fn no_job_is_lost_with_its_response() {
    const JOBS: usize = 200;
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::before(&url).await;
    let queue = client(&proxy.through(&url)).await;
    queue.enqueue_all(jobs(1)).await.unwrap();
    proxy.break_one_in(7);
    // Jobs that may not be stored are sent again, as a caller would.
    let mut left: Vec<usize> = (1..JOBS).collect();
    let mut rounds = 0;
    while !left.is_empty() {
        let text = "x".repeat(70);
        let all = left.iter().map(|number| Quick {
            number: *number,
            text: text.clone(),
        });
        left = match queue.enqueue_all(all).await {
            Ok(_) => Vec::new(),
            Err(goqueue_core::Error::PartialBatch(failed)) => {
                let is_transient = |answer: &goqueue_core::Result<_>| {
                    answer
                        .as_ref()
                        .err()
                        .is_none_or(goqueue_core::Error::is_transient)
                };
                assert!(failed.outcomes().iter().all(is_transient), "{failed}");
                failed.failed().map(|place| left[place]).collect()
            }
            Err(error) => panic!("{error}"),
        };
        rounds += 1;
        assert!(rounds < 200, "{} jobs are still not stored", left.len());
    }
    let seen = Seen::default();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Numbered>()
        .queue("q", 1)
        .state(seen.clone())
        .concurrency(50)
        .lease(Duration::from_secs(10));
    let stop = async {
        while seen.0.lock().unwrap().len() < JOBS {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let running = worker.build().unwrap().run_until(stop);
    let report = timeout(Duration::from_secs(240), running).await;
    let seen = seen.0.lock().unwrap();
    let (distinct, runs) = (seen.len(), seen.values().sum::<usize>());
    println!("{distinct} jobs in {runs} runs; {rounds} rounds of enqueueing; {report:?}");
    assert_eq!(distinct, JOBS, "none is lost");
}

#[derive(Clone, Default)]
struct Seen(Arc<std::sync::Mutex<std::collections::HashMap<usize, usize>>>);

#[derive(Serialize, Deserialize)]
struct Numbered {
    number: usize,
}

impl Job for Numbered {
    const NAME: &'static str = Quick::NAME;
    const QUEUE: &'static str = Quick::QUEUE;
}

impl Handler for Numbered {
    async fn handle(self, cx: JobContext) -> JobResult {
        let seen = cx.state::<Seen>()?;
        *seen.0.lock().unwrap().entry(self.number).or_default() += 1;
        Ok(())
    }
}

#[tokio::test]
async fn a_queue_with_a_limit_is_emptied_although_every_second_poll_is_empty() {
    const JOBS: usize = 120;
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Arc::new(Proxy::before(&url).await);
    let queue = client(&proxy.through(&url))
        .await
        .with_state(Arc::new(MemoryDriver::new()));
    queue
        .set_limit("one", Limit::new(["q"]).concurrency(1))
        .await
        .unwrap();
    queue.enqueue_all(jobs(JOBS)).await.unwrap();
    let relay = Arc::clone(&proxy);
    proxy.rewrite(move |action, _, _| {
        if action == "ReceiveMessage" {
            relay.answer(Instead {
                action: "ReceiveMessage",
                status: "200 OK",
                body: "{}".into(),
                times: 1,
            });
        }
    });
    let count = Count::default();
    let all_done = until(|| count.0.load(Ordering::SeqCst) == JOBS);
    worker(&queue, &count, 4).run_until(all_done).await.unwrap();
}
