//! Jobs with ordering keys, drained from a long and a short backlog.

use std::{mem, ops::Range};

use goqueue::{JobOptions, prelude::*};
use serde::{Deserialize, Serialize};

use super::{PAYLOAD, Setup};
use crate::{
    measures::{BULK, CONCURRENCY},
    report,
    sample::{Failure, Meter, Sample, percentile, round},
    work::{Noop, have_run, ran},
};

/// The number of ordering keys, which take turns.
const KEYS: usize = 10;

/// Stores a [`Noop`] with the ordering key of this number.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct WithKey(Noop, #[serde(skip)] usize);

impl Job for WithKey {
    const NAME: &'static str = Noop::NAME;

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.ordering_key = Some(self.1.to_string());
        options
    }
}

pub(super) async fn run(setup: &Setup, backlog: usize) -> Result<(), Failure> {
    let (mut rates, mut ratios) = (Vec::new(), Vec::new());
    for _ in 0..setup.rounds {
        let short = rate(setup, backlog / 10).await?;
        let long = rate(setup, backlog).await?;
        rates.push(long);
        ratios.push(short / long);
    }
    let name = format!("{KEYS} keys, against a tenth of the backlog");
    report::figure(&name, "jobs/s", percentile(&rates, 0.5));
    report::figure(name, "x slower", percentile(&ratios, 0.5));
    Ok(())
}

/// Returns the rate of a round. Each part runs `setup.jobs` of the backlog, which is refilled
/// first.
async fn rate(setup: &Setup, backlog: usize) -> Result<f64, Failure> {
    let queue = setup.empty_queue().await?;
    let start = ran();
    let mut filled = 0;
    let part = || {
        let end = backlog + ran() - start;
        let new = mem::replace(&mut filled, end)..end;
        fill_and_run(&queue, new, setup.jobs.min(backlog))
    };
    let rate = round(part).await?.rate();
    queue.driver().close().await?;
    Ok(rate)
}

/// Enqueues the jobs with these numbers, and times the next `jobs` of the backlog.
async fn fill_and_run(queue: &Queue, new: Range<usize>, jobs: usize) -> Result<Sample, Failure> {
    for first in new.clone().step_by(BULK) {
        let batch = first..new.end.min(first + BULK);
        let job = |number| WithKey(Noop::of(PAYLOAD), number % KEYS);
        queue.enqueue_all(batch.map(job)).await?;
    }
    let worker = Worker::builder(queue)
        .concurrency(CONCURRENCY)
        .reserve_ahead(false)
        .build()?;
    let (before, meter) = (ran(), Meter::start());
    worker.run_until(have_run(before, jobs)).await?;
    Ok(meter.stop(ran() - before))
}
