//! Filling and draining a queue, which many measurements need.

use goqueue::prelude::*;

use crate::{
    sample::{Failure, Meter, Sample},
    work::Noop,
};

/// The number of jobs per bulk call.
pub(crate) const BULK: usize = 1_000;
/// The concurrency of a draining worker.
pub(crate) const CONCURRENCY: usize = 100;

/// Splits a number of jobs into batches, of which the last may be smaller.
pub(crate) fn batches(jobs: usize, most: usize) -> impl Iterator<Item = usize> {
    (0..jobs)
        .step_by(most)
        .map(move |done| most.min(jobs - done))
}

/// Calls `enqueue_all` in batches of 1,000.
pub(crate) async fn bulk(queue: &Queue, jobs: usize, payload: usize) -> Result<Sample, Failure> {
    let meter = Meter::start();
    for some in batches(jobs, BULK) {
        queue
            .enqueue_all((0..some).map(|_| Noop::of(payload)))
            .await?;
    }
    Ok(meter.stop(jobs))
}

/// Drains the queue with one worker. It reserves nothing ahead, so that jobs with and without an
/// option get claims of one size.
pub(crate) async fn drain(queue: &Queue, concurrency: usize) -> Result<Sample, Failure> {
    let worker = Worker::builder(queue).concurrency(concurrency);
    let worker = worker.reserve_ahead(false).build()?;
    let meter = Meter::start();
    let report = worker.drain().await?;
    Ok(meter.stop(usize::try_from(report.finished)?))
}
