//! What a light load of mixed jobs reads once an open transaction has kept PostgreSQL from removing
//! the rows of earlier jobs.

use std::{future::pending, time::Duration};

use goqueue::{Priority, prelude::*};
use sqlx::{Connection, Executor, PgConnection};
use tokio::time::interval;

use super::{PAYLOAD, Setup};
use crate::{
    report,
    sample::Failure,
    work::{Noop, have_run, ran},
};

/// The jobs per second while blocks are counted, and while the earlier jobs run.
const LIGHT: u32 = 5;
const FAST: u32 = 500;
/// The jobs of one count. They take longer than the ten seconds after which an idle session of the
/// server reports its blocks.
const COUNTED: usize = 56;
/// The number of kinds of jobs, and that of their keys and groups.
const KINDS: usize = 8;
const KEYS: usize = 20;

pub(super) async fn run(setup: &Setup) -> Result<(), Failure> {
    let url = setup.empty_postgres_url().await?;
    let producer = Queue::connect_url(&url).await?;
    let worker = Worker::builder(&Queue::connect_url(&url).await?).build()?;
    let mut observer = PgConnection::connect(&url).await?;
    let mut open = PgConnection::connect(&url).await?;
    open.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT txid_current()")
        .await?;

    let measure = async {
        let first = blocks_per_job(&producer, &mut observer).await?;
        report::figure("mixed jobs, at first", "blocks per job", first);

        feed(&producer, setup.jobs, FAST).await?;
        let later = blocks_per_job(&producer, &mut observer).await?;
        let name = format!("mixed jobs, after {} others", setup.jobs);
        report::figure(name, "blocks per job", later);
        Ok::<_, Failure>(())
    };
    tokio::select! {
        measured = measure => measured?,
        ended = worker.run_until(pending::<()>()) => drop(ended?),
    }

    // Fails if the transaction did not last.
    open.execute("ROLLBACK").await?;
    Ok(())
}

async fn blocks_per_job(producer: &Queue, observer: &mut PgConnection) -> Result<f64, Failure> {
    let mut so_far = [0_i64; 2];
    for blocks in &mut so_far {
        feed(producer, COUNTED, LIGHT).await?;
        let read =
            "SELECT blks_hit + blks_read FROM pg_stat_database WHERE datname = current_database()";
        *blocks = sqlx::query_scalar(read).fetch_one(&mut *observer).await?;
    }
    Ok((so_far[1] - so_far[0]) as f64 / COUNTED as f64)
}

/// Enqueues jobs of all kinds at a rate, and waits until they have run.
async fn feed(producer: &Queue, jobs: usize, rate: u32) -> Result<(), Failure> {
    let before = ran();
    let mut stored = 0;
    let mut ticks = interval(Duration::from_secs(1) / rate);

    for n in 0..jobs {
        ticks.tick().await;
        let key = (n / KINDS % KEYS).to_string();
        let job = producer.enqueue(Noop::of(PAYLOAD));
        let job = match n % KINDS {
            0 => job,
            1 => job.unique_key(key),
            2 => job.ordering_key(key),
            3 => job.group(key).group_concurrency(2),
            4 => job.priority(Priority::High),
            5 => job.priority(Priority::Low),
            6 => job.tracked(Duration::from_secs(3_600)),
            _ => job.delay(Duration::from_millis(100)),
        };
        stored += usize::from(!job.await?.is_duplicate());
    }

    have_run(before, stored).await;
    Ok(())
}
