//! apalis-mysql with large fetches and frequent polls. `goqueue-bench` runs this program with a task.

#[path = "../../harness.rs"]
mod harness;

use std::time::Duration;

use apalis::prelude::*;
use apalis_codec::json::JsonCodec;
use apalis_mysql::{Config, MySqlStorage, fetcher::MySqlFetcher};
use harness::{CONCURRENCY, Contender, Outcome, Task, ran, stopped};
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
        let config = Config::new("bench")
            .set_buffer_size(task.fetch_size(1_000))
            .with_poll_interval(StrategyBuilder::new().apply(poll).build());
        Ok(MySqlStorage::new_with_config(&pool, &config))
    }

    async fn start(&self, task: &Task) -> Outcome {
        let worker = WorkerBuilder::new("bench")
            .backend(Self::open(task).await?)
            .concurrency(CONCURRENCY)
            .build(|_: Noop| async { ran() });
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
