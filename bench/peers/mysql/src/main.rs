//! apalis-mysql with large fetches and frequent polls. `goqueue-bench` runs this program with a
//! task.

#[path = "../../harness.rs"]
mod harness;

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use apalis::prelude::*;
use apalis_codec::json::JsonCodec;
use apalis_mysql::{Config, MySqlStorage, fetcher::MySqlFetcher};
use harness::{Contender, Outcome, Task, WITH_DEFAULTS, stopped, work};
use serde::{Deserialize, Serialize};
use sqlx::mysql::MySqlPoolOptions;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Noop {
    text: String,
}

type Storage = MySqlStorage<Noop, JsonCodec<Vec<u8>>, MySqlFetcher>;

impl Contender for Storage {
    async fn open(task: &Task) -> Outcome<Self> {
        let pool = MySqlPoolOptions::new().max_connections(20);
        let pool = pool.test_before_acquire(false).connect(&task.url).await?;
        MySqlStorage::setup(&pool).await?;
        let poll = IntervalStrategy::new(Duration::from_millis(10));
        let mut config = Config::new("bench");
        if !task.queue.ends_with(WITH_DEFAULTS) {
            config = config
                .set_buffer_size(task.fetch_size(1_000))
                .with_poll_interval(StrategyBuilder::new().apply(poll).build());
        }
        Ok(MySqlStorage::new_with_config(&pool, &config))
    }

    async fn start(&self, task: &Task) -> Outcome {
        static WORKERS: AtomicUsize = AtomicUsize::new(0);
        let name = format!("bench-{}", WORKERS.fetch_add(1, Relaxed));
        let worker = WorkerBuilder::new(name)
            .backend(Self::open(task).await?)
            .concurrency(task.slots())
            .build(|job: Noop| async move { work(&job.text).await });
        tokio::spawn(async move { stopped(worker.run().await) });
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        Ok(self.push(Noop { text }).await?)
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let jobs = texts.into_iter().map(|text| Noop { text }).collect();
        Ok(self.push_bulk(jobs).await?)
    }
}

fn main() -> Outcome {
    harness::main(harness::measure::<Storage>)
}
