//! Large numbers of jobs, callers and updates, on every backend with a state store.
//!
//! The variable `GOQUEUE_TEST_JOBS` sets the number of jobs to cancel.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use goqueue::{JobStatus, prelude::*};
use goqueue_conformance::wrap::{FaultyDriver, Op};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::support::{patient, sqlite, unique, url};

// Linked even if their features are off. They register themselves.
use goqueue_mysql as _;
use goqueue_postgres as _;
use goqueue_redis as _;
use goqueue_sqlite as _;

const KEPT: Duration = Duration::from_secs(300);

/// Connects to every backend with a state store. Returns a new queue name too.
async fn all() -> Vec<(&'static str, Queue, String)> {
    let name = unique();
    let mut all = Vec::new();
    for (driver, url) in [
        ("memory", "memory://".to_owned()),
        ("redis", url("GOQUEUE_TEST_REDIS_URL")),
        ("postgres", url("GOQUEUE_TEST_POSTGRES_URL")),
        ("mysql", url("GOQUEUE_TEST_MYSQL_URL")),
        ("sqlite", sqlite(&name)),
    ] {
        let mut config = patient(&url, "");
        config.enqueue_timeout = KEPT;
        let queue = Queue::connect(&config).await.unwrap();
        all.push((driver, queue, name.clone()));
    }
    all
}

#[derive(Clone, Serialize, Deserialize, Job)]
#[job(name = "scale.letter", register = false)]
struct Letter;

#[derive(Clone, Serialize, Deserialize, Job)]
#[job(name = "scale.invoice", register = false)]
struct Invoice;

/// The numbers of letters and invoices that were sent.
type Sent = Arc<[AtomicUsize; 2]>;

impl Handler for Letter {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Sent>()?[0].fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl Handler for Invoice {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Sent>()?[1].fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn one_call_cancels_any_number_of_jobs() {
    const BATCH: usize = 500;
    let jobs = std::env::var("GOQUEUE_TEST_JOBS").map_or(2_000, |jobs| jobs.parse().unwrap());
    for (driver, queue, name) in all().await {
        for _ in 0..jobs / (2 * BATCH) {
            let letters = queue.enqueue_all(vec![Letter; BATCH]).queue(&name);
            letters.await.unwrap();
            let invoices = queue.enqueue_all(vec![Invoice; BATCH]).queue(&name);
            invoices.await.unwrap();
        }
        let start = Instant::now();
        queue.cancel_named(&name, Letter::NAME).await.unwrap();
        let took = start.elapsed();
        let sent = Sent::default();
        let worker = Worker::builder(&queue)
            .only_registered()
            .register::<Letter>()
            .register::<Invoice>()
            .queue(&name, 1)
            .concurrency(100)
            .state(Arc::clone(&sent))
            .build();
        worker.unwrap().drain().await.unwrap();
        println!(
            "{driver}: cancelled half of {jobs} jobs in {took:?}, and drained them in {:?}",
            start.elapsed()
        );
        let sent = sent.each_ref().map(|count| count.load(Ordering::Relaxed));
        assert_eq!(sent, [0, jobs / 2], "on {driver}");
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "scale.answer", register = false)]
struct Answer;

impl Handler for Answer {
    async fn handle(self, cx: JobContext) -> JobResult {
        sleep(Duration::from_secs(1)).await;
        cx.output(&42)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_thousand_callers_get_the_result() {
    for (driver, queue, name) in all().await {
        let enqueued = queue.enqueue(Answer).queue(&name).tracked(KEPT).await;
        let job = queue.job(&name, enqueued.unwrap().id());
        let callers = (0..1_000).map(|_| {
            let job = job.clone();
            tokio::spawn(async move {
                let answer = job.result::<u32>(KEPT).await;
                (answer, Instant::now())
            })
        });
        let callers = join_all(callers.collect::<Vec<_>>());
        let worker = Worker::builder(&queue)
            .only_registered()
            .register::<Answer>()
            .queue(&name, 1)
            .build();
        worker.unwrap().drain().await.unwrap();
        let ended = Instant::now();
        let mut slowest = Duration::ZERO;
        for caller in callers.await {
            let (answer, at) = caller.unwrap();
            assert_eq!(answer.unwrap(), 42, "on {driver}");
            slowest = slowest.max(at.saturating_duration_since(ended));
        }
        println!("{driver}: the slowest of 1,000 callers had the result {slowest:?} after the end");
    }
}

const UPDATES: u64 = 20_000;

/// Reports its progress very often, and ends when the channel is closed.
#[derive(Clone, Serialize, Deserialize, Job)]
#[job(name = "scale.export", register = false)]
struct Export;

impl Handler for Export {
    async fn handle(self, cx: JobContext) -> JobResult {
        let mut open = cx.state::<watch::Receiver<()>>()?.clone();
        for done in 1..=UPDATES {
            cx.progress(done, UPDATES, "");
            if done % (UPDATES / 50) == 0 {
                sleep(Duration::from_millis(100)).await;
            }
        }
        while open.changed().await.is_ok() {}
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_million_updates_take_one_write_a_second() {
    const JOBS: usize = 50;
    for (driver, queue, name) in all().await {
        let line = FaultyDriver::new(Arc::clone(queue.driver()));
        let control = line.faults();
        let exports = queue.enqueue_all(vec![Export; JOBS]).queue(&name);
        let jobs = exports.tracked(KEPT).await.unwrap();
        let (hold, open) = watch::channel(());
        let worker = Worker::builder(&Queue::new(line))
            .only_registered()
            .register::<Export>()
            .queue(&name, 1)
            .concurrency(JOBS)
            .state(open)
            .build()
            .unwrap();
        let start = Instant::now();
        let checks = async {
            for job in &jobs {
                let job = queue.job(&name, job.id());
                loop {
                    if let JobStatus::Running(Some(progress)) = job.status().await.unwrap()
                        && progress.done == UPDATES
                    {
                        break;
                    }
                    assert!(
                        start.elapsed() < KEPT,
                        "{:?} on {driver}",
                        job.status().await
                    );
                    sleep(Duration::from_millis(100)).await;
                }
            }
            let (writes, seconds) = (control.calls(Op::StateWrite), start.elapsed().as_secs_f64());
            println!("{driver}: {writes} writes in {seconds:.1} s for 1,000,000 updates");
            // The worker also reports itself every 15 seconds.
            assert!((writes as f64) < seconds * 1.1 + 3.0, "on {driver}");
            drop(hold);
            for job in &jobs {
                let job = queue.job(&name, job.id());
                job.result::<()>(KEPT).await.unwrap();
            }
        };
        worker.run_until(checks).await.unwrap();
    }
}
