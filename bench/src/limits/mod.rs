//! The cost of a limit that is never reached, and the calls of a worker whose limit is full.

pub(crate) mod counting;

use std::{fs, sync::Arc, time::Duration};

use goqueue::{limit::Limit, prelude::*};
use tokio::time::sleep;

use self::counting::Counting;
use crate::{
    measures,
    report::{Figure, Target},
    sample::{Failure, percentile},
    servers::{self, ServerKind},
};

const SERVERS: [&str; 4] = ["redis", "postgres", "mariadb", "mysql"];
const PAYLOAD: usize = 100;
const COUNTED: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The backend
    #[arg(value_parser = ["memory", "redis", "postgres", "mariadb", "mysql", "sqlite"])]
    backend: String,
    /// The number of jobs per measurement [default: 200,000 in memory and on Redis, otherwise 20,000]
    #[arg(long)]
    jobs: Option<usize>,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

impl Options {
    pub(crate) fn services(&self) -> Vec<&'static str> {
        SERVERS
            .into_iter()
            .filter(|name| *name == self.backend)
            .collect()
    }
}

pub(crate) async fn run(options: Options) -> Result<Vec<Figure>, Failure> {
    let backend = options.backend.as_str();
    let (url, jobs) = match backend {
        "memory" => ("memory://".into(), 200_000),
        "redis" => (servers::redis().await?.0, 200_000),
        "postgres" => (servers::postgres().await?, 20_000),
        "mariadb" => (servers::mysql(ServerKind::Mariadb).await?, 20_000),
        "mysql" => (servers::mysql(ServerKind::Mysql).await?, 20_000),
        _ => (sqlite()?, 20_000),
    };
    let (queue, jobs) = (Queue::connect_url(url).await?, options.jobs.unwrap_or(jobs));
    let limit = |rate: &str| {
        rate.parse()
            .map(|rate| Limit::new(["default"]).concurrency(10_000).rate(rate))
    };
    let mut ratios = Vec::new();
    for round in 0..options.rounds {
        let mut rates = [0.0; 2];
        for turn in [round % 2, 1 - round % 2] {
            if turn == 1 {
                queue.set_limit("distant", limit("10000000/s")?).await?;
            }
            rates[turn] = measures::drain_rate(&queue, jobs, PAYLOAD).await?;
            queue.reset_limit("distant").await?;
        }
        println!(
            "{:.0} jobs/s plain, {:.0} with the limit",
            rates[0], rates[1]
        );
        ratios.push(rates[1] / rates[0]);
    }

    queue.pause("default").await?;
    measures::bulk(&queue, 100, PAYLOAD).await?;
    let paused = calls_per_second(&queue).await?;
    queue.set_limit("full", limit("1/h")?).await?;
    queue.resume("default").await?;
    let full = calls_per_second(&queue).await?;
    println!("{full:.1} calls/s with a full limit, {paused:.1} with a paused queue");
    Ok(vec![
        Figure::with_target(
            format!("{backend}: drain under a distant limit"),
            "x plain jobs",
            percentile(&ratios, 0.5),
            // Claims wait for a write of the limit when the worker needs more permits.
            Target::AtLeast(0.6),
        ),
        Figure::with_target(
            format!("{backend}: calls that a full limit adds"),
            "calls/s",
            full - paused,
            Target::AtMost(5.0),
        ),
    ])
}

fn sqlite() -> Result<String, Failure> {
    let folder = servers::target()?.join("bench-limits");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    Ok(format!("sqlite://{}/jobs.db", folder.display()))
}

/// Counts all calls of a worker, from a second after its start.
async fn calls_per_second(queue: &Queue) -> Result<f64, Failure> {
    let (driver, mut calls) = (Arc::new(Counting::new(queue)), 0);
    let count = async {
        sleep(Duration::from_secs(1)).await;
        driver.take_calls();
        sleep(COUNTED).await;
        calls = driver.take_calls();
    };
    let worker = Worker::builder(&Queue::from_shared(driver.clone())).queue("default", 1);
    worker.build()?.run_until(count).await?;
    Ok(f64::from(calls) / COUNTED.as_secs_f64())
}
