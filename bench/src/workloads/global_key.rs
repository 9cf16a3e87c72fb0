//! Overlapping transactions that all enqueue one job with `unique_until_started`, compared with a plain job.

use std::time::Duration;

use tokio::time::Instant;

use goqueue::{prelude::*, transaction::StoreIn};
use sqlx::{Database, MySql, Pool, Postgres, Transaction, pool::PoolOptions};

use super::{Kind, PAYLOAD, Setup, until_started::drained};
use crate::{
    measures::{CONCURRENCY, by_callers},
    report::{Figure, Target, print},
    sample::{Failure, Sample, percentile, round},
    work::Noop,
};

const CALLERS: u32 = 32;
/// How long a transaction stays open after it has enqueued.
const OPEN_FOR: Duration = Duration::from_millis(20);

pub(super) async fn run(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    match setup.backend {
        Kind::Postgres => compare::<Postgres, _>(setup).await,
        Kind::Mariadb | Kind::Mysql => compare::<MySql, _>(setup).await,
        _ => Err("expected `--backend postgres`, `mariadb` or `mysql`".into()),
    }
}

async fn compare<D: Database, K>(setup: &Setup) -> Result<Vec<Figure>, Failure>
where
    Transaction<'static, D>: StoreIn<K>,
{
    let url = setup.empty_url().await?;
    let queue = Queue::connect_url(&url).await?;
    let consumer = Queue::connect_url(&url).await?;
    let worker = Worker::builder(&consumer).concurrency(CONCURRENCY);
    let worker = tokio::spawn(worker.build()?.run_until(std::future::pending::<()>()));
    let pool = PoolOptions::<D>::new()
        .max_connections(CALLERS)
        .min_connections(CALLERS);
    let pool = pool.test_before_acquire(false).connect(&url).await?;

    let mut rates = Vec::new();
    let mut ratios = Vec::new();
    let mut drains = Vec::new();
    for _ in 0..setup.rounds {
        let plain = round(|| commits(&queue, &pool, setup.jobs, false))
            .await?
            .rate();
        drained(&queue).await?;
        let unique = round(|| commits(&queue, &pool, setup.jobs, true))
            .await?
            .rate();
        let ended = Instant::now();
        drained(&queue).await?;
        drains.push(ended.elapsed().as_secs_f64() * 1e3);
        rates.push(unique);
        ratios.push(unique / plain);
    }
    worker.abort();
    let name = "unique until started, one key";
    print(&Figure::plain(name, "commits/s", percentile(&rates, 0.5)));
    print(&Figure::plain(
        "last commit to empty queue",
        "ms",
        percentile(&drains, 0.5),
    ));
    let ratio = percentile(&ratios, 0.5);
    Ok(vec![Figure::with_target(
        name,
        "x a plain job",
        ratio,
        // PostgreSQL plans two or three statements for each call, instead of one.
        Target::AtLeast(0.7),
    )])
}

async fn commits<D: Database, K>(
    queue: &Queue,
    pool: &Pool<D>,
    jobs: usize,
    is_unique: bool,
) -> Result<Sample, Failure>
where
    Transaction<'static, D>: StoreIn<K>,
{
    by_callers(CALLERS as usize, jobs, |each| {
        let queue = queue.clone();
        let pool = pool.clone();
        async move {
            for _ in 0..each {
                let mut tx = pool.begin().await?;
                let mut job = queue.enqueue(Noop::of(PAYLOAD));
                if is_unique {
                    job = job.unique_key("global").unique_until_started();
                }
                job.store_in(&mut tx).await?;
                tokio::time::sleep(OPEN_FOR).await;
                tx.commit().await?;
            }
            Ok(())
        }
    })
    .await
}
