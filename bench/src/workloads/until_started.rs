//! PostgreSQL transactions that change a row and enqueue a job for it, with and without `unique_until_started`.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use goqueue::{QueueName, prelude::*};
use sqlx::{Connection, Executor, PgPool, postgres::PgPoolOptions};

use super::{Kind, PAYLOAD, Setup};
use crate::{
    measures::{CONCURRENCY, by_callers},
    report::{Figure, Target, print},
    sample::{Failure, Sample, percentile, round},
    work::Noop,
};

const CALLERS: u32 = 16;
/// With few rows some jobs are duplicates, and with many none is.
const ROWS: [i64; 2] = [100, 100_000];

pub(super) async fn run(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    if setup.backend != Kind::Postgres {
        return Err("expected `--backend postgres`".into());
    }
    let url = setup.empty_url().await?;
    let (queue, consumer) = (
        Queue::connect_url(&url).await?,
        Queue::connect_url(&url).await?,
    );
    let worker = Worker::builder(&consumer).concurrency(CONCURRENCY);
    let worker = tokio::spawn(worker.build()?.run_until(std::future::pending::<()>()));
    let pool = PgPoolOptions::new().max_connections(CALLERS);
    let pool = pool.connect(&url).await?;
    pool.execute("CREATE TABLE bench_rows (id bigint PRIMARY KEY, version bigint NOT NULL)")
        .await?;
    sqlx::query("INSERT INTO bench_rows SELECT id, 0 FROM generate_series(0, $1) id")
        .bind(ROWS[1])
        .execute(&pool)
        .await?;

    let mut figures = Vec::new();
    for rows in ROWS {
        let rate = async |is_unique| {
            let commits = || commits(&queue, &pool, setup.jobs, rows, is_unique);
            let rate = round(commits).await?.rate();
            drained(&queue).await.map(|()| rate)
        };
        let (mut rates, mut ratios) = (Vec::new(), Vec::new());
        for _ in 0..setup.rounds {
            let (plain, unique) = (rate(false).await?, rate(true).await?);
            rates.push(unique);
            ratios.push(unique / plain);
        }
        let name = format!("unique until started, {rows} rows");
        print(&Figure::plain(&name, "commits/s", percentile(&rates, 0.5)));
        let (ratio, target) = (percentile(&ratios, 0.5), Target::AtLeast(0.7));
        figures.push(Figure::with_target(name, "x a plain job", ratio, target));
    }
    worker.abort();
    Ok(figures)
}

async fn commits(
    queue: &Queue,
    pool: &PgPool,
    jobs: usize,
    rows: i64,
    is_unique: bool,
) -> Result<Sample, Failure> {
    static CHANGES: AtomicI64 = AtomicI64::new(0);
    by_callers(CALLERS as usize, jobs, |each| {
        let (queue, pool) = (queue.clone(), pool.clone());
        async move {
            let mut connection = pool.acquire().await?;
            for _ in 0..each {
                let row = CHANGES.fetch_add(1, Ordering::Relaxed) % rows;
                let mut tx = connection.begin().await?;
                sqlx::query("UPDATE bench_rows SET version = version + 1 WHERE id = $1")
                    .bind(row)
                    .execute(&mut *tx)
                    .await?;
                let mut job = queue.enqueue(Noop::of(PAYLOAD));
                if is_unique {
                    job = job.unique_by(row).unique_until_started();
                }
                job.store_in(&mut tx).await?;
                tx.commit().await?;
            }
            Ok(())
        }
    })
    .await
}

/// Keeps the jobs of one round out of the next.
pub(super) async fn drained(queue: &Queue) -> Result<(), Failure> {
    let name = QueueName::new(Noop::QUEUE)?;
    loop {
        let stats = queue.inspect()?.stats(&name).await?;
        if stats.ready + stats.running == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
