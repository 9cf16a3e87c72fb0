//! Jobs that are enqueued in PostgreSQL transactions.

use goqueue::{postgres::EnqueueIn, prelude::*};
use sqlx::{Connection, Executor, PgConnection, PgPool, postgres::PgPoolOptions};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{Kind, PAYLOAD, Setup};
use crate::{
    measures::{CONCURRENCY, REST, by_callers},
    report::{Figure, Target, print},
    sample::{Failure, SAMPLES, Sample, percentile, round},
    work::{Noop, Timed, Told, have_run, ran},
};

const CALLERS: u32 = 64;

pub(super) async fn run(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    if setup.backend != Kind::Postgres {
        return Err("expected `--backend postgres`".into());
    }
    let url = setup.empty_url().await?;
    let (producer, consumer) = (
        Queue::connect_url(&url).await?,
        Queue::connect_url(&url).await?,
    );
    let (told, mut started): (Told, _) = mpsc::unbounded_channel();
    let worker = Worker::builder(&consumer)
        .concurrency(CONCURRENCY)
        .state(told)
        .build()?;
    let worker = tokio::spawn(worker.run_until(std::future::pending::<()>()));

    let (mut connection, mut times) = (PgConnection::connect(&url).await?, Vec::new());
    for _ in 0..SAMPLES {
        sleep(REST).await;
        let mut tx = connection.begin().await?;
        producer.enqueue_in(&mut tx, Timed::of(PAYLOAD)).await?;
        let began = Instant::now();
        tx.commit().await?;
        let start = started.recv().await.ok_or("the worker stopped early")?;
        times.push((start - began).as_secs_f64() * 1e3);
    }
    for (name, share) in [("p50", 0.5), ("p99", 0.99)] {
        print(&Figure::plain(
            format!("from commit to handler, {name}"),
            "ms",
            percentile(&times, share),
        ));
    }

    let pool = PgPoolOptions::new()
        .min_connections(CALLERS)
        .max_connections(CALLERS);
    let (pool, mut ratios) = (pool.connect(&url).await?, Vec::new());
    // Fills the caches of the connections.
    commits(&producer, &pool, 5 * CALLERS as usize).await?;
    for _ in 0..setup.rounds {
        connection
            .execute("ALTER TABLE goqueue_jobs DISABLE TRIGGER goqueue_notify")
            .await?;
        let silent = commit_rate(&producer, &pool, setup.jobs).await?;
        connection
            .execute("ALTER TABLE goqueue_jobs ENABLE TRIGGER goqueue_notify")
            .await?;
        ratios.push(commit_rate(&producer, &pool, setup.jobs).await? / silent);
    }
    worker.abort();
    let (name, unit) = (
        "commits of 64 callers beside a worker",
        "x that without notifications",
    );
    Ok(vec![Figure::with_target(
        name,
        unit,
        percentile(&ratios, 0.5),
        Target::AtLeast(0.9),
    )])
}

async fn commit_rate(queue: &Queue, pool: &PgPool, jobs: usize) -> Result<f64, Failure> {
    Ok(round(|| commits(queue, pool, jobs)).await?.rate())
}

async fn commits(queue: &Queue, pool: &PgPool, jobs: usize) -> Result<Sample, Failure> {
    let before = ran();
    let sample = by_callers(CALLERS as usize, jobs, |each| {
        let (queue, pool) = (queue.clone(), pool.clone());
        async move {
            let mut connection = pool.acquire().await?;
            for _ in 0..each {
                let mut tx = connection.begin().await?;
                queue.enqueue_in(&mut tx, Noop::of(PAYLOAD)).await?;
                tx.commit().await?;
            }
            Ok(())
        }
    })
    .await?;
    have_run(before, sample.jobs()).await;
    Ok(sample)
}
