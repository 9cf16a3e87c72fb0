//! The processor time of a steady load while an open transaction keeps PostgreSQL from removing
//! dead rows.

use sqlx::{Connection, Executor, PgConnection};
use tokio::time::Instant;

use super::{
    harness::{Measure, Task},
    ours,
    programs::{self, Running},
};
use crate::{process, report, sample::Failure, servers};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The queue
    #[arg(long, default_value = ours::PLAIN, value_parser = [ours::PLAIN, "awa", "River", "graphile_worker"])]
    queue: String,
    /// How long the transaction stays open
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(2..))]
    seconds: u16,
    /// The number of jobs per second
    #[arg(long, default_value_t = 2_000)]
    rate: usize,
}

/// The totals at a time.
struct Reading {
    at: Instant,
    jobs: f64,
    cpu_seconds: f64,
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    let program = programs::program(&options.queue).await?;
    let task = Task {
        queue: options.queue,
        url: servers::postgres().await?,
        payload: 100,
        measure: Measure::Steady { rate: options.rate },
    };
    let mut running = Running::start(&program, &task)?;
    let client = running.child.id().ok_or("the queue's process has exited")?;
    // Migrations may wait for older transactions, so this one begins once jobs run.
    while running.answer().await? == 0.0 {}
    let mut open = PgConnection::connect(&task.url).await?;
    open.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        .await?;
    let session: i32 = sqlx::query_scalar("SELECT pg_backend_pid(), txid_current()")
        .fetch_one(&mut open)
        .await?;
    let server = process::parent_of(session.try_into()?).ok_or("found no server process")?;

    let (seconds, mut readings) = (usize::from(options.seconds), Vec::new());
    for _ in 0..=seconds {
        let jobs = running.answer().await?;
        readings.push(Reading {
            at: Instant::now(),
            jobs,
            cpu_seconds: process::cpu_time_of_families(&[server, client]).as_secs_f64(),
        });
    }
    // Fails if the transaction did not last.
    open.execute("ROLLBACK").await?;

    let span = seconds.div_ceil(10);
    for start in [0, seconds / 2, seconds - span] {
        let (from, to) = (&readings[start], &readings[start + span]);
        let took = (to.at - from.at).as_secs_f64();
        let name = format!("seconds {start} to {}", start + span);
        let cpu = (to.cpu_seconds - from.cpu_seconds) / took * 100.0;
        report::figure(&name, "% of a core", cpu);
        report::figure(name, "jobs/s", (to.jobs - from.jobs) / took);
    }
    Ok(())
}
