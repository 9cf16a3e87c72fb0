//! BullMQ, with completed jobs removed at once.

use std::sync::Arc;

use bullmq::{
    BulkJob, Job, Queue, QueueOptions, Worker, WorkerOptions, options::RedisConnectionOptions,
    types::RemoveOnFinish, worker::CancellationToken,
};

use crate::{
    Noop,
    harness::{Contender, Outcome, Task, work},
};

#[derive(Clone)]
pub(crate) struct Bullmq(Arc<Queue>);

fn connection(task: &Task) -> RedisConnectionOptions {
    RedisConnectionOptions {
        url: task.url.clone(),
        ..RedisConnectionOptions::default()
    }
}

impl Contender for Bullmq {
    async fn open(task: &Task) -> Outcome<Self> {
        let options = QueueOptions {
            connection: connection(task),
            ..QueueOptions::default()
        };
        Ok(Self(Arc::new(Queue::with_options("bench", options).await?)))
    }

    async fn start(&self, task: &Task) -> Outcome {
        let options = WorkerOptions {
            connection: connection(task),
            concurrency: task.slots(),
            remove_on_complete: Some(RemoveOnFinish::Bool(true)),
            ..WorkerOptions::default()
        };
        let handler = |job: Job, _: CancellationToken| async move {
            work(job.data()["text"].as_str().unwrap_or_default()).await;
            Ok::<_, bullmq::Error>(serde_json::Value::Null)
        };
        std::mem::forget(Worker::with_options("bench", handler, options).await?);
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        self.0.add("noop", Noop { text }).await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let jobs = Noop::all(texts).map(|job| BulkJob::new("noop", job));
        self.0.add_bulk(jobs.collect()).await?;
        Ok(())
    }
}
