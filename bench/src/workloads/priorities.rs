//! The requests for a backlog with three priorities, beside those for one priority.

use std::time::Duration;

use goqueue::{Priority, prelude::*};
use tokio::time::Instant;

use super::{PAYLOAD, Setup};
use crate::{
    fleet::{protocol::Protocol, relay::Relay},
    report,
    sample::{Failure, ROUND, percentile},
    work::{Noop, have_run, ran},
};

const SLOTS: usize = 64;
const ONE: [Priority; 3] = [Priority::Normal; 3];
const THREE: [Priority; 3] = [Priority::High, Priority::Normal, Priority::Low];

pub(super) async fn run(setup: &Setup) -> Result<(), Failure> {
    let url = setup.empty_postgres_url().await?;

    // A relay cannot count encrypted requests.
    let (relay, relayed) = Relay::before(&url, Protocol::postgres(), Duration::ZERO)?;
    let rig = Rig {
        producer: Queue::connect_url(&url).await?,
        consumer: Queue::connect_url(&(relayed + "?sslmode=disable")).await?,
        relay,
        jobs: setup.jobs,
    };

    // Connecting and preparing statements take requests too.
    rig.requests(THREE).await?;

    let mut counts = Vec::new();
    let mut ratios = Vec::new();
    for _ in 0..setup.rounds {
        let one = rig.mean_requests(ONE).await?;
        let three = rig.mean_requests(THREE).await?;
        counts.push(three);
        ratios.push(three / one);
    }

    let name = "a backlog in three priorities";
    report::figure(name, "requests", percentile(&counts, 0.5));
    report::figure(name, "x one priority", percentile(&ratios, 0.5));
    Ok(())
}

struct Rig {
    producer: Queue,
    /// Connects through the relay.
    consumer: Queue,
    relay: Relay,
    jobs: usize,
}

impl Rig {
    /// Runs backlogs for one round.
    async fn mean_requests(&self, priorities: [Priority; 3]) -> Result<f64, Failure> {
        let began = Instant::now();
        let mut all = Vec::new();
        while began.elapsed() < ROUND {
            all.push(self.requests(priorities).await?);
        }
        Ok(all.iter().sum::<usize>() as f64 / all.len() as f64)
    }

    /// Returns the requests of a worker that runs a backlog with equal parts of these priorities.
    async fn requests(&self, priorities: [Priority; 3]) -> Result<usize, Failure> {
        let each = self.jobs / priorities.len();
        for priority in priorities {
            let jobs = (0..each).map(|_| Noop::of(PAYLOAD));
            self.producer.enqueue_all(jobs).priority(priority).await?;
        }

        let worker = Worker::builder(&self.consumer).concurrency(SLOTS).build()?;
        let before = self.relay.requests();
        let all_have_run = have_run(ran(), each * priorities.len());
        worker.run_until(all_have_run).await?;
        Ok(self.relay.requests() - before)
    }
}
