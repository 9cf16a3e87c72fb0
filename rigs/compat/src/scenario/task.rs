//! The job of [`features`](super::features) and [`waits`](super::waits), and a worker for it.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use goqueue::{BatchStatus, WorkerBuilder, driver::PageRequest, prelude::*, queue::Enqueue};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Output, PATIENCE, Result};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.task", output = Option<u32>)]
struct Task {
    name: String,
}

pub(super) fn task(queue: &Queue, to: &str, name: &str) -> Enqueue {
    queue.enqueue(Task { name: name.into() }).queue(to)
}

/// The runs of one worker. Some jobs fail for the worker that writes a fixture.
#[derive(Clone, Debug, Default)]
pub(super) struct Runs {
    is_writer: bool,
    names: Arc<Mutex<Vec<String>>>,
}

impl Runs {
    pub(super) fn of_writer() -> Self {
        Self {
            is_writer: true,
            ..Self::default()
        }
    }

    fn names(&self) -> Vec<String> {
        self.names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn worker(&self, queue: &Queue, queues: &[&str]) -> WorkerBuilder {
        let worker = Worker::builder(queue)
            .concurrency(1)
            .strict_priorities()
            .state(self.clone());
        queues
            .iter()
            .fold(worker, |worker, name| worker.queue(*name, 1))
    }

    /// Runs a worker with one slot until `count` jobs have run and a condition is met. Returns
    /// their names.
    pub(super) async fn until<F: Future<Output = Result<bool>> + Send>(
        self,
        queue: &Queue,
        queues: &[&str],
        count: usize,
        is_met: impl Fn() -> F + Sync,
    ) -> Result<Vec<String>> {
        let (since, mut result) = (Instant::now(), Ok(()));
        let wait = async {
            while self.names().len() < count || !is_met().await? {
                if since.elapsed() > PATIENCE {
                    let runs = self.names();
                    return Err(format!("timed out in {queues:?} after the runs {runs:?}").into());
                }
                sleep(Duration::from_millis(50)).await;
            }
            Result::Ok(())
        };
        let worker = self.worker(queue, queues).build()?;
        worker.run_until(async { result = wait.await }).await?;
        result.map(|()| self.names())
    }

    /// The same without a condition.
    pub(super) async fn take(
        self,
        queue: &Queue,
        queues: &[&str],
        count: usize,
    ) -> Result<Vec<String>> {
        self.until(queue, queues, count, || async { Ok(true) })
            .await
    }
}

impl OutputHandler for Task {
    async fn run(self, cx: JobContext) -> Output<Option<u32>> {
        let (runs, mut run, mut result) = (cx.state::<Runs>()?, self.name.clone(), Ok(()));
        if self.name.starts_with("steps") {
            let step = || async {
                Ok::<_, JobError>(if runs.is_writer { "writer" } else { "reader" }.to_owned())
            };
            run += &format!(": {}", cx.step("first", step).await?);
            if !runs.is_writer {
                run += &format!(", {}", cx.step("second", step).await?);
            }
        }
        match &*self.name {
            "broken" | "steps dead" if runs.is_writer => result = Err(JobError::permanent("no")),
            "steps retried" if runs.is_writer => {
                result = Err(JobError::retry_in(Duration::from_secs(3), "later"));
            }
            "adder" | "split" => {
                let added = task(cx.queue_handle(), "late", &format!("added by {run}"));
                cx.batch()?.enqueue(added).await?;
            }
            "ship" => run += &format!(" for {}", cx.output_of::<u32>("charge").await?),
            _ => {}
        }
        runs.names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(run);
        result.map(|()| (self.name == "charge").then_some(12))
    }
}

/// Fires the timers that are due, and drains queues until at least `count` jobs have run. Returns
/// their names.
///
/// # Errors
/// If a call fails, or jobs are missing.
pub async fn drain(queue: &Queue, queues: &[&str], count: usize) -> Result<Vec<String>> {
    let (runs, since) = (Runs::default(), Instant::now());
    loop {
        runs.worker(queue, queues).build()?.drain().await?;
        let names = runs.names();
        if names.len() >= count {
            return Ok(names);
        }
        if since.elapsed() > PATIENCE {
            return Err(format!("expected {count} runs in {queues:?}, got {names:?}").into());
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// Returns the status of the batch or workflow with this name, if it is kept.
///
/// # Errors
/// If a call fails.
pub async fn find(queue: &Queue, name: &str) -> Result<Option<BatchStatus>> {
    let mut all = queue.batches(PageRequest::first(99)).await?.items;
    all.extend(queue.workflows(PageRequest::first(99)).await?.items);
    Ok(all.into_iter().find(|status| status.name == name))
}
