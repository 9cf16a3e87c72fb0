//! goqueue as a contender.

use std::time::Duration;

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};
use sqlx::{PgPool, postgres::PgPoolOptions};

use super::harness::{self, Contender, Outcome, STEPS, Task, WITH_CHILD, WITH_STEPS};

pub(super) const PLAIN: &str = "goqueue";
pub(super) const EQUAL: &str = "goqueue without jobs ahead";
pub(super) const TRACKED: &str = "goqueue with tracked jobs";
pub(super) const KEPT: &str = "goqueue with finished jobs";
pub(super) const EAGER: &str = "goqueue with a short poll interval";
pub(super) const NO_DISK: &str = "goqueue without waits for the disk";

#[derive(Serialize, Deserialize, Job)]
#[job(name = "noop")]
struct Counted {
    text: String,
}

impl Handler for Counted {
    async fn handle(self, _cx: JobContext) -> JobResult {
        harness::work(&self.text).await;
        Ok(())
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "steps")]
struct ThreeSteps {
    text: String,
}

impl Handler for ThreeSteps {
    async fn handle(self, cx: JobContext) -> JobResult {
        for name in STEPS {
            cx.step(name, || async { Ok::<u32, JobError>(1) }).await?;
        }
        harness::ran();
        Ok(())
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "parent")]
struct Parent {
    text: String,
}

impl Handler for Parent {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.call::<u32>("child", Child).await?;
        harness::ran();
        Ok(())
    }
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "child")]
struct Child;

impl Handler for Child {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.output(&1_u32)
    }
}

#[derive(Clone)]
struct Ours {
    queue: Queue,
    /// Whether the jobs of bulk calls have steps.
    has_steps: bool,
    /// Whether they call a child.
    has_child: bool,
    /// Whether they are tracked.
    is_tracked: bool,
    /// Whether they have a tag.
    is_tagged: bool,
    postgres: Option<PgPool>,
}

/// Runs the task in the last argument of this process.
pub(crate) fn contend() -> Outcome {
    harness::main(harness::measure::<Ours>)
}

async fn connect(task: &Task) -> Outcome<Queue> {
    let mut config = Config::from_toml(match task.queue.as_str() {
        NO_DISK => "sqlite.synchronous = 'normal'",
        EAGER => "mysql.poll_interval = '5ms'",
        KEPT => "finished.keep = '7d'",
        _ => "",
    })?;
    // The others are compared with queues that lease one job for each slot.
    config.worker.reserve_ahead = task.queue == PLAIN;
    Ok(Queue::connect(&config.with_driver(task.url.as_str())).await?)
}

impl Contender for Ours {
    async fn open(task: &Task) -> Outcome<Self> {
        let pool = PgPoolOptions::new().test_before_acquire(false);
        let is_postgres = task.url.starts_with("postgres");
        Ok(Self {
            queue: connect(task).await?,
            has_steps: task.queue.ends_with(WITH_STEPS),
            has_child: task.queue.ends_with(WITH_CHILD),
            is_tracked: task.queue == TRACKED,
            is_tagged: task.queue == KEPT,
            postgres: is_postgres
                .then(|| pool.connect_lazy(&task.url))
                .transpose()?,
        })
    }

    async fn start(&self, task: &Task) -> Outcome {
        let queue = connect(task).await?;
        let worker = Worker::builder(&queue).concurrency(task.slots()).build()?;
        let running = worker.run_until(std::future::pending::<()>());
        tokio::spawn(async { harness::stopped(running.await) });
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        self.queue.enqueue(Counted { text }).await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let (queue, texts) = (&self.queue, texts.into_iter());
        let mut call = if self.has_steps {
            queue.enqueue_all(texts.map(|text| ThreeSteps { text }))
        } else if self.has_child {
            queue.enqueue_all(texts.map(|text| Parent { text }))
        } else {
            queue.enqueue_all(texts.map(|text| Counted { text }))
        };
        if self.is_tracked {
            call = call.tracked(Duration::from_secs(3_600));
        }
        if self.is_tagged {
            call = call.tag("tenant:acme");
        }
        call.await?;
        Ok(())
    }

    async fn enqueue_in_transaction(&mut self, text: String) -> Outcome {
        let pool = self.postgres.as_ref().ok_or("expected PostgreSQL")?;
        let mut transaction = pool.begin().await?;
        self.queue
            .enqueue_in(&mut transaction, Counted { text })
            .await?;
        Ok(transaction.commit().await?)
    }
}
