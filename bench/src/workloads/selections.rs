//! Selections of jobs beside a backlog.

use std::time::Duration;

use goqueue::{Priority, prelude::*, select::JobSelection};
use tokio::time::Instant;

use super::{Kind, PAYLOAD, Setup};
use crate::{
    measures, process, report,
    sample::{Failure, percentile},
    work::Noop,
};

/// The number of jobs that a selection has.
const SELECTED: u64 = 10;
const ROUND: Duration = Duration::from_secs(2);

/// Selections of the same few jobs, which are spread over a backlog.
struct Selections {
    queue: Queue,
    by_id: JobSelection,
    by_key: JobSelection,
    by_tag: JobSelection,
}

impl Selections {
    async fn beside(setup: &Setup, database: u8, backlog: usize) -> Result<Self, Failure> {
        let queue = Queue::connect_url(&setup.numbered_url(database).await?).await?;
        let keys = Vec::from_iter((0..SELECTED).map(|n| format!("order {n}")));
        let mut ids = Vec::new();
        for key in &keys {
            measures::bulk(&queue, backlog / keys.len(), PAYLOAD).await?;
            let job = queue
                .enqueue(Noop::of(PAYLOAD))
                .unique_key(key)
                .tag("order");
            ids.push(job.await?.id());
        }
        Ok(Self {
            by_id: queue.jobs().ids(ids),
            by_key: queue.jobs().unique_keys(keys),
            by_tag: queue.jobs().tag("order"),
            queue,
        })
    }
}

/// Counts a selection again and again for one round, and returns the milliseconds per count.
async fn millis(jobs: &JobSelection) -> Result<f64, Failure> {
    let began = Instant::now();
    let mut counts = 0.0;
    while began.elapsed() < ROUND {
        let found = jobs.count().await?;
        if found != SELECTED {
            return Err(format!("expected {SELECTED} jobs, got {found}").into());
        }
        counts += 1.0;
    }
    Ok(began.elapsed().as_secs_f64() * 1e3 / counts)
}

pub(super) async fn run(setup: &Setup) -> Result<(), Failure> {
    let small = Selections::beside(setup, 1, setup.jobs / 10).await?;
    let large = Selections::beside(setup, 2, setup.jobs).await?;
    for (name, [short, long]) in [
        ("10 jobs by id", [&small.by_id, &large.by_id]),
        ("10 jobs by unique key", [&small.by_key, &large.by_key]),
        ("10 jobs by tag", [&small.by_tag, &large.by_tag]),
    ] {
        let mut times = Vec::new();
        let mut ratios = Vec::new();
        for _ in 0..setup.rounds {
            let short = millis(short).await?;
            let long = millis(long).await?;
            times.push(long);
            ratios.push(long / short);
        }
        report::figure(name, "ms", percentile(&times, 0.5));
        report::figure(name, "x that at a tenth", percentile(&ratios, 0.5));
    }

    // Redis reads its list of ready jobs for each one that it takes out, so this would take hours.
    if matches!(setup.backend, Kind::Redis) {
        return Ok(());
    }

    let began = Instant::now();
    let changed = large
        .queue
        .jobs()
        .move_to_priority(Priority::High)
        .await?
        .done;
    let rate = changed as f64 / began.elapsed().as_secs_f64();
    report::figure("a new priority for all", "jobs/s", rate);
    let memory = process::peak_resident_mb().unwrap_or(f64::NAN);
    report::figure("peak memory", "MB", memory);
    Ok(())
}
