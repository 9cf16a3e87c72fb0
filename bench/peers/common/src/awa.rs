//! awa with its queue storage, no deadline for a job, and `COPY` for bulk calls.

use std::{sync::Arc, time::Duration};

use awa::{Client, JobResult, QueueConfig, QueueStorage, QueueStorageConfig};
use sqlx8::{PgPool, postgres::PgPoolOptions};

use crate::{
    Noop,
    harness::{CONCURRENCY, Contender, Outcome, Task, ran},
    pools::CONNECTIONS,
};

#[derive(Clone)]
pub(crate) struct Awa {
    pool: PgPool,
    storage: Arc<QueueStorage>,
}

async fn connect(url: &str) -> Outcome<PgPool> {
    let pool = PgPoolOptions::new().max_connections(CONNECTIONS);
    Ok(pool.test_before_acquire(false).connect(url).await?)
}

impl Contender for Awa {
    async fn open(task: &Task) -> Outcome<Self> {
        let pool = connect(&task.url).await?;
        awa::migrations::run(&pool).await?;
        let storage = Arc::new(QueueStorage::new(QueueStorageConfig::default())?);
        // The first worker does this on a new database, but here the jobs come first.
        sqlx8::query("SELECT awa.storage_auto_finalize_if_fresh($1)")
            .bind(storage.schema())
            .execute(&pool)
            .await?;
        Ok(Self { pool, storage })
    }

    async fn start(&self, task: &Task) -> Outcome {
        let config = QueueConfig {
            max_workers: CONCURRENCY.try_into()?,
            deadline_duration: Duration::ZERO,
            ..QueueConfig::default()
        };
        let client = Client::builder(connect(&task.url).await?)
            .queue("default", config)
            .register::<Noop, _, _>(|_, _| async {
                ran();
                Ok(JobResult::Completed)
            })
            .build()?;
        Ok(Box::leak(Box::new(client)).start().await?)
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        awa::insert(&self.pool, &Noop { text }).await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let jobs: Vec<_> = Noop::all(texts)
            .map(|job| awa::model::insert::params(&job))
            .collect::<Result<_, _>>()?;
        self.storage.enqueue_params_copy(&self.pool, &jobs).await?;
        Ok(())
    }

    async fn enqueue_in_transaction(&mut self, text: String) -> Outcome {
        let mut transaction = self.pool.begin().await?;
        awa::insert(&mut *transaction, &Noop { text }).await?;
        Ok(transaction.commit().await?)
    }
}
