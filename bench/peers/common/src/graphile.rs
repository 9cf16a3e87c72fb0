//! graphile_worker with local queues and batched completions, unless it keeps its defaults.

use std::time::Duration;

use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, TaskHandler, Worker, WorkerContext,
    WorkerOptions, WorkerUtils,
};
use sqlx::PgPool;

use crate::{
    Noop,
    harness::{Contender, Outcome, Task, WITH_DEFAULTS, stopped, work},
    pools,
};

impl TaskHandler for Noop {
    const IDENTIFIER: &'static str = "noop";

    async fn run(self, _: WorkerContext) -> impl IntoTaskHandlerResult {
        work(&self.text).await;
        Ok::<(), String>(())
    }
}

#[derive(Clone)]
pub(crate) struct Graphile {
    pool: PgPool,
    utils: WorkerUtils,
}

async fn worker(task: &Task) -> Outcome<Worker> {
    let size = task.fetch_size(1_000);
    let queues = if size > task.slots() { 2 } else { 1 };
    let local = LocalQueueConfig::default().with_size(size);
    let mut options = WorkerOptions::default()
        .pg_pool(pools::postgres(&task.url).await?)
        .concurrency(task.slots())
        .listen_os_shutdown_signals(false)
        .define_job::<Noop>();
    if !task.queue.ends_with(WITH_DEFAULTS) {
        options = options
            .local_queue(local.with_queue_count(queues))
            .complete_job_batch_delay(Duration::from_millis(5));
    }
    Ok(options.init().await?)
}

impl Contender for Graphile {
    async fn open(task: &Task) -> Outcome<Self> {
        let worker = worker(task).await?;
        Ok(Self {
            pool: worker.pg_pool().clone(),
            utils: worker.create_utils(),
        })
    }

    async fn start(&self, task: &Task) -> Outcome {
        let worker = worker(task).await?;
        tokio::spawn(async move { stopped(worker.run().await) });
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        self.utils
            .add_job(Noop { text }, JobSpec::default())
            .await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let spec = JobSpec::default();
        let jobs: Vec<_> = Noop::all(texts).map(|job| (job, &spec)).collect();
        self.utils.add_jobs(&jobs).await?;
        Ok(())
    }

    async fn enqueue_in_transaction(&mut self, text: String) -> Outcome {
        let mut transaction = self.pool.begin().await?;
        self.utils
            .clone()
            .with_executor(&mut *transaction)
            .add_job(Noop { text }, JobSpec::default())
            .await?;
        Ok(transaction.commit().await?)
    }
}
