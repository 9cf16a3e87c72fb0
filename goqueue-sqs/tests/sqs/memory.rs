//! The memory of a worker. The only test of its process.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::support::*;
use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const JOBS: usize = 5_000;
const PARTS: usize = 10;

#[derive(Serialize, Deserialize)]
struct Small(String);

impl Job for Small {
    const NAME: &'static str = "small";
    const QUEUE: &'static str = "q";
}

#[derive(Clone, Default)]
struct Count(Arc<AtomicUsize>);

impl Handler for Small {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Count>()?.0.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

/// Returns the resident memory of this process in KiB.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let size = line.unwrap().trim().trim_end_matches(" kB");
    size.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_of_a_hundred_slots_stays_small() {
    let queue = Queue::new(connect(&MINISTACK.url(Kind::Standard)).await);
    for _ in 0..PARTS {
        let jobs = (0..JOBS / PARTS).map(|_| Small("x".repeat(98)));
        queue.enqueue_all(jobs).await.unwrap();
    }
    let count = Count::default();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Small>()
        .queue("q", 1)
        .state(count.clone())
        .concurrency(100)
        .build()
        .unwrap();
    let mut sizes = Vec::new();
    let measure = async {
        for part in 1..=PARTS {
            while count.0.load(Ordering::SeqCst) < part * JOBS / PARTS {
                sleep(Duration::from_millis(20)).await;
            }
            sizes.push(resident());
        }
    };
    worker.run_until(measure).await.unwrap();
    let (first, last) = (sizes[1], sizes[PARTS - 1]);
    assert!(
        last < 30 << 10 && last < first + first / 10,
        "{sizes:?} KiB"
    );
}
