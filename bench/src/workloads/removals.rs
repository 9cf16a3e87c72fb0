//! Purging and cancelling a backlog, without and beside a busy worker.

use std::time::Duration;

use goqueue::{QueueName, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::Setup;
use crate::{
    report,
    sample::{Failure, percentile},
};

/// How long a job takes.
const WORK: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "bench.slow", register = false)]
struct Slow(usize);

#[derive(Clone, Copy)]
enum Removal {
    Purge,
    Selection,
}

impl Removal {
    /// Returns the seconds that it takes, and the number of jobs that it removes.
    async fn time(self, queue: &Queue) -> Result<(f64, u64), Failure> {
        let (began, name) = (Instant::now(), QueueName::new(Slow::QUEUE)?);
        let removed = match self {
            Self::Purge => queue.inspect()?.purge(&name).await?,
            Self::Selection => queue.jobs().queue(Slow::QUEUE).cancel().await?.done,
        };
        Ok((began.elapsed().as_secs_f64(), removed))
    }

    /// Like [`time`](Self::time), once a worker with the default settings and connections of its
    /// own has finished a job.
    async fn time_beside_worker(self, queue: &Queue, url: &str) -> Result<(f64, u64), Failure> {
        let (finished, mut first) = mpsc::channel(1);
        let work = move |_: Slow, _: JobContext| async move {
            sleep(WORK).await;
            // Only the first message is read.
            let _ = finished.try_send(());
            JobResult::Ok(())
        };
        let own = Queue::connect_url(url).await?;
        let worker = Worker::builder(&own)
            .only_registered()
            .handle(work)
            .build()?;
        let handle = worker.handle();
        let running = tokio::spawn(worker.run());
        first.recv().await;
        let measured = self.time(queue).await;
        handle.shutdown();
        running.await??;
        own.close().await?;
        measured
    }
}

/// Returns a handle of a backend that has only the backlog, and its URL.
async fn backlog(setup: &Setup) -> Result<(Queue, String), Failure> {
    let url = setup.empty_url().await?;
    let queue = Queue::connect_url(&url).await?;
    queue.enqueue_all((0..setup.jobs).map(Slow)).await?;
    Ok((queue, url))
}

pub(super) async fn run(setup: &Setup) -> Result<(), Failure> {
    let mut worst = 0.0_f64;
    for (name, removal) in [
        ("purge", Removal::Purge),
        ("cancel a selection", Removal::Selection),
    ] {
        let (mut alone, mut beside, mut shares) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..setup.rounds {
            let (queue, _) = backlog(setup).await?;
            let (seconds, removed) = removal.time(&queue).await?;
            if removed != setup.jobs as u64 {
                return Err(format!("expected {} removed jobs, got {removed}", setup.jobs).into());
            }
            alone.push(seconds * 1e3);
            queue.close().await?;

            let (queue, url) = backlog(setup).await?;
            let (seconds, removed) = removal.time_beside_worker(&queue, &url).await?;
            beside.push(seconds * 1e3);
            shares.push(100.0 * removed as f64 / setup.jobs as f64);
            queue.close().await?;
        }
        let [alone, beside, share] = [alone, beside, shares].map(|all| percentile(&all, 0.5));
        report::figure(format!("{name}, no worker"), "ms", alone);
        report::figure(format!("{name}, beside a worker"), "ms", beside);
        report::figure(format!("{name}, beside a worker"), "% removed", share);
        worst = worst.max(beside / alone);
    }
    report::figure("removing a backlog beside a worker", "x without one", worst);
    Ok(())
}
