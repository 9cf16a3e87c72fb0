//! What a feature costs, as a multiple of the time for plain jobs.

use std::time::Duration;

use goqueue::{Dead, limit::Limit, prelude::*, queue::Enqueue};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{PAYLOAD, Setup};
use crate::{
    report::{self, Figure},
    sample::{Failure, Meter, RoundSize, Sample, round},
    work::Noop,
};

/// The name of the queue and of the limit that have a budget.
const METERED: &str = "metered";

#[derive(Clone, Copy, PartialEq)]
enum Feature {
    None,
    Tags,
    FollowUp,
    Budget,
    CancelledByName,
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "bench.follow_up", register = false)]
struct FollowUp(Dead<Noop>);

impl Feature {
    fn job(self, queue: &Queue, number: usize) -> Enqueue {
        let job = queue.enqueue(Noop::of(PAYLOAD));
        let customer = format!("customer:{}", number % 1_000);
        match self {
            Self::Tags => job.tag(customer).tag(format!("order:{number}")),
            Self::FollowUp => job.on_dead::<FollowUp>(),
            Self::Budget => job.queue(METERED).group(customer),
            Self::None | Self::CancelledByName => job,
        }
    }

    /// Returns the rates at which jobs are enqueued, and at which a worker with the default settings
    /// ends them. Each job sleeps for `time`.
    async fn rates(self, setup: &Setup, jobs: usize, time: Duration) -> Result<[f64; 2], Failure> {
        let queue = setup.empty_queue().await?;
        let mut name = Noop::QUEUE;
        if self == Self::Budget {
            name = METERED;
            let limit = Limit::new([name]).budget("1000000000/30d".parse()?);
            queue.set_limit(name, limit).await?;
        }

        let meter = Meter::start();
        let all = (0..jobs).map(|number| self.job(&queue, number));
        queue.enqueue_all(all).await?;
        let enqueued = meter.stop(jobs).rate();

        if self == Self::CancelledByName {
            queue.cancel_named(name, Noop::NAME).await?;
        }
        let handle = async move |_: Noop, cx: JobContext| {
            if self == Self::Budget {
                cx.spend(METERED, 100).await?.correct(70).await;
            }
            if !time.is_zero() {
                sleep(time).await;
            }
            JobResult::Ok(())
        };
        let worker = Worker::builder(&queue).only_registered().handle(handle);

        let meter = Meter::start();
        worker.queue(name, 1).build()?.drain().await?;
        let drained = meter.stop(jobs).rate();

        queue.close().await?;
        Ok([enqueued, drained])
    }
}

/// Returns the rates of one round, which is repeated with more jobs until its drain is long enough.
async fn long_round(
    setup: &Setup,
    feature: Feature,
    size: &mut RoundSize,
    time: Duration,
) -> Result<[f64; 2], Failure> {
    loop {
        let rates = feature.rates(setup, size.jobs(), time).await?;
        if size.was_enough(rates[1]) {
            return Ok(rates);
        }
    }
}

async fn chain(queue: &Queue, links: usize) -> Result<Sample, Failure> {
    let mut flow = queue.workflow("chain");
    let mut last = flow.add("0", Noop::of(PAYLOAD)).id();
    for link in 1..links {
        let next = flow.add(link.to_string(), Noop::of(PAYLOAD));
        last = next.after(last).id();
    }
    flow.enqueue().await?;

    let meter = Meter::start();
    Worker::builder(queue).build()?.drain().await?;
    Ok(meter.stop(links))
}

pub(super) async fn run(setup: &Setup) -> Result<(), Failure> {
    const TIMES: &str = "x the time of plain jobs";
    let features = [
        ("two tags", Feature::Tags),
        ("a follow-up", Feature::FollowUp),
        ("a group and a budget", Feature::Budget),
        ("cancelled by name", Feature::CancelledByName),
    ];

    for (jobs, millis) in [("empty jobs", 0), ("jobs of 1 ms", 1)] {
        let time = Duration::from_millis(millis);
        let mut plain_size = RoundSize::new(setup.jobs);
        let mut results = features.map(|_| (RoundSize::new(setup.jobs), Vec::new(), Vec::new()));

        for _ in 0..setup.rounds {
            let plain = long_round(setup, Feature::None, &mut plain_size, time).await?;
            for ((_, feature), (size, enqueued, drained)) in features.iter().zip(&mut results) {
                let own = long_round(setup, *feature, size, time).await?;
                enqueued.push(plain[0] / own[0]);
                drained.push(plain[1] / own[1]);
            }
        }

        for ((name, feature), (_, enqueued, drained)) in features.iter().zip(results) {
            if *feature == Feature::Tags && time.is_zero() {
                let name = format!("{name}, enqueueing");
                report::print(&Figure::of_rounds(name, TIMES, &enqueued));
            }
            let name = format!("{name}, draining {jobs}");
            report::print(&Figure::of_rounds(name, TIMES, &drained));
        }
    }

    let queue = setup.empty_queue().await?;
    let mut ratios = Vec::new();
    for _ in 0..setup.rounds {
        let short = round(|| chain(&queue, 200)).await?.rate();
        ratios.push(short / round(|| chain(&queue, 2_000)).await?.rate());
    }
    let name = "a link of a chain of 2,000";
    report::print(&Figure::of_rounds(
        name,
        "x the time in one of 200",
        &ratios,
    ));
    Ok(())
}
