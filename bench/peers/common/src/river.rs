//! River on PostgreSQL or SQLite, with the shortest pause between fetches unless it keeps its
//! defaults.

use riverqueue::{
    BoxError, Client, ClientBuilder, FETCH_COOLDOWN_MIN, Job, QueueConfig, WorkContext,
    WorkOutcome, Workers,
    migrate::{PostgresMigrator, SqliteMigrator},
};
use sqlx::PgPool;

use crate::{
    Noop,
    harness::{Contender, Outcome, Task, WITH_DEFAULTS, stopped, work},
    pools,
};

#[derive(Clone)]
pub(crate) struct River {
    client: Client,
    postgres: Option<PgPool>,
}

async fn connect(task: &Task) -> Outcome<(ClientBuilder, Option<PgPool>)> {
    let url = &task.url;
    let (client, postgres) = if url.starts_with("sqlite:") {
        let pool = pools::sqlite(url).await?;
        SqliteMigrator::new(pool.clone()).migrate_up().await?;
        (Client::builder(pool), None)
    } else {
        let pool = pools::postgres(url).await?;
        PostgresMigrator::new(pool.clone()).migrate_up().await?;
        (Client::builder(pool.clone()), Some(pool))
    };
    if task.queue.ends_with(WITH_DEFAULTS) {
        return Ok((client, postgres));
    }
    Ok((client.fetch_cooldown(FETCH_COOLDOWN_MIN), postgres))
}

async fn handle(_: WorkContext, job: Job<Noop>) -> Result<WorkOutcome, BoxError> {
    work(&job.args.text).await;
    Ok(WorkOutcome::Complete)
}

impl Contender for River {
    async fn open(task: &Task) -> Outcome<Self> {
        let (client, postgres) = connect(task).await?;
        let client = client.build()?;
        Ok(Self { client, postgres })
    }

    async fn start(&self, task: &Task) -> Outcome {
        let mut workers = Workers::new();
        workers.add_fn(handle)?;
        let mut config = QueueConfig::new(task.slots());
        if self.postgres.is_none() {
            config = config.with_fetch_poll_interval(pools::POLL);
        }
        let (client, _) = connect(task).await?;
        let client = client.workers(workers).queue("default", config).build()?;
        let mut run = client.start()?;
        tokio::spawn(async move { stopped(run.wait().await) });
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        self.client.insert(Noop { text }).await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        self.client.insert_many(Noop::all(texts)).await?;
        Ok(())
    }

    async fn enqueue_in_transaction(&mut self, text: String) -> Outcome {
        let pool = self.postgres.as_ref().ok_or("expected PostgreSQL")?;
        let mut transaction = pool.begin().await?;
        self.client
            .insert(Noop { text })
            .tx(&mut transaction)
            .await?;
        Ok(transaction.commit().await?)
    }
}
