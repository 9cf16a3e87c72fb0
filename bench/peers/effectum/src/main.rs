//! effectum, whose commits do not wait for the disk. `goqueue-bench` runs this program with a task.

#[path = "../../harness.rs"]
mod harness;

use std::{path::Path, sync::Arc};

use effectum::{Job, JobRunner, Queue, Worker};
use harness::{CONCURRENCY, Contender, Outcome, Task, ran};
use serde::Serialize;

const NAME: &str = "noop";

#[derive(Serialize)]
struct Noop {
    text: String,
}

fn job(text: String) -> Outcome<Job> {
    Ok(Job::builder(NAME).json_payload(&Noop { text })?.build())
}

impl Contender for Arc<Queue> {
    async fn open(task: &Task) -> Outcome<Self> {
        let file = Path::new(task.url.trim_start_matches("sqlite://"));
        Ok(Arc::new(Queue::new(file).await?))
    }

    /// A worker is only woken by its own `Queue`, so it shares that of the producer.
    async fn start(&self, _: &Task) -> Outcome {
        let runner = JobRunner::builder(NAME, |_, (): ()| async {
            ran();
            Ok::<_, String>(())
        });
        let worker = Worker::builder(self, ())
            .max_concurrency(CONCURRENCY.try_into()?)
            .jobs([runner.build()]);
        std::mem::forget(worker.build().await?);
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        self.add_job(job(text)?).await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let jobs = texts.into_iter().map(job).collect::<Outcome<_>>()?;
        self.add_jobs(jobs).await?;
        Ok(())
    }
}

fn main() -> Outcome {
    harness::main(harness::measure::<Arc<Queue>>)
}
