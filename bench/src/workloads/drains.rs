//! Drains of ordered and tracked jobs, in turns with plain ones.

use std::{mem, ops::Range, time::Duration};

use goqueue::{JobOptions, QueueName, prelude::*};
use serde::{Deserialize, Serialize};

use super::{PAYLOAD, Setup};
use crate::{
    measures::{BULK, CONCURRENCY},
    report::{Figure, Target, print},
    sample::{Failure, Meter, Sample, percentile, round},
    work::{Noop, have_run, noop, ran},
};

/// Stores a [`Noop`] with options.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct WithOptions(Noop, #[serde(skip)] JobOptions);

impl Job for WithOptions {
    const NAME: &'static str = Noop::NAME;

    fn options(&self) -> JobOptions {
        self.1.clone()
    }
}

#[derive(Clone, Copy, Debug)]
enum Layout {
    Plain,
    Tracked,
    /// Each key has this many jobs in a row.
    InARow(usize),
    /// This many keys take turns.
    InTurn(usize),
}

#[derive(Clone, Copy, Debug)]
struct Drain {
    layout: Layout,
    backlog: usize,
    batch: usize,
    concurrency: usize,
    prefetch: u16,
    has_function: bool,
    /// Whether the same backlog is enqueued and purged first.
    is_purged: bool,
}

impl Drain {
    fn plain(setup: &Setup) -> Self {
        Self {
            layout: Layout::Plain,
            backlog: setup.jobs,
            batch: BULK,
            concurrency: CONCURRENCY,
            prefetch: 0,
            has_function: false,
            is_purged: false,
        }
    }

    fn job(self, n: usize) -> WithOptions {
        let mut options = JobOptions::default();
        match self.layout {
            Layout::Plain => {}
            Layout::Tracked => options.tracked_for = Some(Duration::from_secs(3_600)),
            Layout::InARow(jobs) => options.ordering_key = Some((n / jobs).to_string()),
            Layout::InTurn(keys) => options.ordering_key = Some((n % keys).to_string()),
        }
        WithOptions(Noop::of(PAYLOAD), options)
    }

    /// Returns the rate of a round. Each part runs `setup.jobs` of the backlog, which is refilled first.
    async fn rate(self, setup: &Setup) -> Result<f64, Failure> {
        let (queue, start, mut filled) = (setup.empty_queue().await?, ran(), 0);
        if self.is_purged {
            self.fill(&queue, 0..self.backlog).await?;
            queue.inspect()?.purge(&QueueName::new("default")?).await?;
        }
        let part = || {
            let end = self.backlog + ran() - start;
            self.part(&queue, mem::replace(&mut filled, end)..end, setup.jobs)
        };
        let rate = round(part).await?.rate();
        queue.driver().close().await?;
        Ok(rate)
    }

    /// Enqueues the jobs with these numbers.
    async fn fill(self, queue: &Queue, new: Range<usize>) -> Result<(), Failure> {
        for first in new.clone().step_by(self.batch) {
            let batch = first..new.end.min(first + self.batch);
            queue.enqueue_all(batch.map(move |n| self.job(n))).await?;
        }
        Ok(())
    }

    /// Enqueues the jobs with these numbers, and times the next `jobs` of the backlog.
    async fn part(self, queue: &Queue, new: Range<usize>, jobs: usize) -> Result<Sample, Failure> {
        self.fill(queue, new).await?;
        let mut worker = Worker::builder(queue)
            .concurrency(self.concurrency)
            .reserve_ahead(false)
            .prefetch(self.prefetch);
        if self.has_function {
            worker = worker.handle(noop);
        }
        let worker = worker.build()?;
        let (before, meter) = (ran(), Meter::start());
        worker
            .run_until(have_run(before, jobs.min(self.backlog)))
            .await?;
        Ok(meter.stop(ran() - before))
    }

    /// Reports the rates of the other drains, and how many times slower they are than this one.
    async fn against(
        self,
        others: &[(&str, Self)],
        setup: &Setup,
        most: f64,
    ) -> Result<Vec<Figure>, Failure> {
        let mut results = vec![(Vec::new(), Vec::new()); others.len()];
        for _ in 0..setup.rounds {
            let base = self.rate(setup).await?;
            for ((_, other), (rates, ratios)) in others.iter().zip(&mut results) {
                let rate = other.rate(setup).await?;
                rates.push(rate);
                ratios.push(base / rate);
            }
        }
        let figures = others.iter().zip(results);
        let figures = figures.map(|((name, _), (rates, ratios))| {
            print(&Figure::plain(*name, "jobs/s", percentile(&rates, 0.5)));
            let ratio = percentile(&ratios, 0.5);
            Figure::with_target(*name, "x slower", ratio, Target::AtMost(most))
        });
        Ok(figures.collect())
    }
}

pub(super) async fn ordered(setup: &Setup, batch: usize) -> Result<Vec<Figure>, Failure> {
    let plain = Drain::plain(setup);
    let with = |layout| Drain {
        layout,
        batch,
        ..plain
    };
    let many_keys = [
        ("a key per job", with(Layout::InARow(1))),
        ("20 jobs per key in a row", with(Layout::InARow(20))),
        ("1,000 keys in turn", with(Layout::InTurn(1_000))),
    ];
    // The next job of a key is claimed after the last one is settled, while plain jobs do both at once.
    let mut figures = plain.against(&many_keys, setup, 3.8).await?;
    let ten_keys = [
        (
            "10 keys in turn, against 10 slots",
            with(Layout::InTurn(10)),
        ),
        (
            "10 keys in a row, against 10 slots",
            with(Layout::InARow(setup.jobs.div_ceil(10))),
        ),
    ];
    // Ten keys allow ten jobs at a time, so the plain jobs get no more.
    let ten_slots = Drain {
        concurrency: 10,
        ..plain
    };
    figures.extend(ten_slots.against(&ten_keys, setup, 3.8).await?);
    Ok(figures)
}

pub(super) async fn ordered_backlog(
    setup: &Setup,
    batch: usize,
    backlog: usize,
    is_purged: bool,
) -> Result<Vec<Figure>, Failure> {
    let [long, short] = [backlog, backlog / 10].map(|backlog| Drain {
        layout: Layout::InTurn(10),
        backlog,
        batch,
        is_purged,
        ..Drain::plain(setup)
    });
    let name = "10 keys, against a tenth of the backlog";
    // The first claims on PostgreSQL mark the blocked jobs of the whole backlog.
    short.against(&[(name, long)], setup, 2.0).await
}

pub(super) async fn tracked(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let (plain, layout) = (Drain::plain(setup), Layout::Tracked);
    let tracked = Drain { layout, ..plain };
    plain
        .against(&[("tracked jobs", tracked)], setup, 1.7)
        .await
}

pub(super) async fn function(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let plain = Drain::plain(setup);
    let function = Drain {
        has_function: true,
        ..plain
    };
    let others = [("a function as the handler", function)];
    plain.against(&others, setup, 1.0).await
}

pub(super) async fn prefetch(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let plain = Drain::plain(setup);
    let prefetching = Drain {
        prefetch: 1_000,
        ..plain
    };
    let others = [("a prefetch of 1,000", prefetching)];
    plain.against(&others, setup, 1.0).await
}
