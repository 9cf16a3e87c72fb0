//! What the slots cost that a worker keeps for its idle queues.

use std::time::Duration;

use goqueue::prelude::*;
use tokio::time::sleep;

use super::{PAYLOAD, Setup};
use crate::{
    report,
    sample::{Failure, Meter, RoundSize, percentile},
    work::{Noop, have_run, ran},
};

/// The queue with the backlog comes first.
const QUEUES: [&str; 4] = ["default", "mail", "reports", "sms"];

pub(super) async fn run(setup: &Setup) -> Result<(), Failure> {
    let queue = setup.empty_queue().await?;

    for (name, millis) in [
        ("empty jobs", 0),
        ("jobs of 1 ms", 1),
        ("jobs of 20 ms", 20),
    ] {
        let time = Duration::from_millis(millis);
        let mut size = RoundSize::new(setup.jobs / (1 + millis as usize));
        let mut ratios = Vec::new();

        while ratios.len() < setup.rounds {
            let one = rate(&queue, &QUEUES[..1], size.jobs(), time).await?;
            let four = rate(&queue, &QUEUES, size.jobs(), time).await?;
            if size.was_enough(one.max(four)) {
                println!("{name}: {one:.0} jobs/s with one queue, {four:.0} with four");
                ratios.push(four / one);
            }
        }

        let name = format!("a backlog of {name} in one of four queues");
        report::figure(name, "x the rate with one queue", percentile(&ratios, 0.5));
    }
    Ok(())
}

/// Returns the rate at which a worker with the default settings runs a backlog in its first queue.
async fn rate(queue: &Queue, queues: &[&str], jobs: usize, time: Duration) -> Result<f64, Failure> {
    queue
        .enqueue_all((0..jobs).map(|_| Noop::of(PAYLOAD)))
        .await?;

    let handle = async move |job: Noop, cx: JobContext| {
        if !time.is_zero() {
            sleep(time).await;
        }
        job.handle(cx).await
    };
    let mut worker = Worker::builder(queue).only_registered().handle(handle);
    for name in queues {
        worker = worker.queue(*name, 1);
    }

    let meter = Meter::start();
    worker.build()?.run_until(have_run(ran(), jobs)).await?;
    Ok(meter.stop(jobs).rate())
}
