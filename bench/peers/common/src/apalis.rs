//! apalis with large fetches and notifications. It also polls, because a worker that misses a
//! notification waits for its next heartbeat.

use apalis::prelude::*;
use apalis_postgres::PostgresStorage;
use apalis_redis::{RedisStorage, factory::RedisStorageFactory};

use crate::{
    Noop,
    harness::{CONCURRENCY, Contender, Outcome, Task, ran, stopped},
    pools,
};

pub(crate) type Postgres = PostgresStorage<Noop>;
pub(crate) type Redis = RedisStorage<Noop>;

/// Spawns a worker. A function would have to repeat the bounds of apalis.
macro_rules! spawn_worker {
    ($backend:expr) => {{
        let worker = WorkerBuilder::new("bench")
            .backend($backend.poll_with_interval(pools::POLL))
            .concurrency(CONCURRENCY)
            .build(|_: Noop| async { ran() });
        tokio::spawn(async move { stopped(worker.run().await) });
        Ok(())
    }};
}

macro_rules! enqueue_methods {
    () => {
        async fn enqueue(&mut self, text: String) -> Outcome {
            Ok(self.push(Noop { text }).await?)
        }

        async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
            Ok(self.push_bulk(Noop::all(texts).collect()).await?)
        }
    };
}

impl Contender for Postgres {
    async fn open(task: &Task) -> Outcome<Self> {
        let pool = pools::postgres(&task.url).await?;
        PostgresStorage::setup(&pool).await?;
        let config = apalis_postgres::Config::default().queue("default");
        Ok(PostgresStorage::new(&pool).with_config(config.batch_size(task.fetch_size(1_000))))
    }

    async fn start(&self, task: &Task) -> Outcome {
        spawn_worker!(Self::open(task).await?.with_pubsub())
    }

    enqueue_methods!();

    async fn enqueue_in_transaction(&mut self, text: String) -> Outcome {
        let job = TaskBuilder::new(serde_json::to_vec(&Noop { text })?).build();
        let mut transaction = self.pool().clone().begin().await?;
        apalis_postgres::queries::push_tasks(&mut *transaction, "default", vec![job]).await?;
        Ok(transaction.commit().await?)
    }
}

impl Contender for Redis {
    async fn open(task: &Task) -> Outcome<Self> {
        let connection = apalis_redis::connect(task.url.as_str()).await?;
        // With 1,000, a fetch can exceed the timeout of the connection, which stops the worker.
        let config = apalis_redis::Config::default().batch_size(100);
        Ok(RedisStorage::new(connection).with_config(config))
    }

    async fn start(&self, task: &Task) -> Outcome {
        let client = apalis_redis::Client::open(format!("{}?protocol=resp3", task.url))?;
        let mut factory = RedisStorageFactory::new(client).await?;
        // The worker's events have no subscriber. Those of the producer wake the worker.
        let config = self.get_config().clone().emit_events(false);
        spawn_worker!(BackendFactory::<Noop>::create_with_config(
            &mut factory,
            config
        )?)
    }

    enqueue_methods!();
}
