//! Drains of ordered and tracked jobs, in turns with plain ones.

use std::time::Duration;

use goqueue::{JobOptions, prelude::*};
use serde::{Deserialize, Serialize};

use super::{PAYLOAD, Setup};
use crate::{
    measures::{BULK, CONCURRENCY},
    report::{Figure, Target, print},
    sample::{Failure, Meter, percentile},
    work::{Noop, have_run, ran},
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
}

impl Drain {
    fn plain(setup: &Setup) -> Self {
        Self {
            layout: Layout::Plain,
            backlog: setup.jobs,
            batch: BULK,
            concurrency: CONCURRENCY,
            prefetch: 0,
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

    /// Returns the rate of the first `setup.jobs` of the backlog.
    async fn rate(self, setup: &Setup) -> Result<f64, Failure> {
        let queue = setup.empty_queue().await?;
        for first in (0..self.backlog).step_by(self.batch) {
            let batch = first..self.backlog.min(first + self.batch);
            queue.enqueue_all(batch.map(move |n| self.job(n))).await?;
        }
        let worker = Worker::builder(&queue)
            .concurrency(self.concurrency)
            .prefetch(self.prefetch)
            .build()?;
        let (before, meter) = (ran(), Meter::start());
        worker
            .run_until(have_run(before, setup.jobs.min(self.backlog)))
            .await?;
        let rate = meter.stop(ran() - before).rate();
        queue.driver().close().await?;
        Ok(rate)
    }

    /// Reports the rate, and how many times slower it is than that of `base`.
    async fn against(
        self,
        base: Self,
        setup: &Setup,
        name: &str,
        most: f64,
    ) -> Result<Figure, Failure> {
        let (mut rates, mut ratios) = (Vec::new(), Vec::new());
        for _ in 0..setup.rounds {
            let (base, rate) = (base.rate(setup).await?, self.rate(setup).await?);
            rates.push(rate);
            ratios.push(base / rate);
        }
        print(&Figure::plain(name, "jobs/s", percentile(&rates, 0.5)));
        Ok(Figure::with_target(
            name,
            "x slower",
            percentile(&ratios, 0.5),
            Target::AtMost(most),
        ))
    }
}

pub(super) async fn ordered(setup: &Setup, batch: usize) -> Result<Vec<Figure>, Failure> {
    let (plain, mut figures) = (Drain::plain(setup), Vec::new());
    // Ten keys allow ten jobs at a time, so the plain jobs get no more.
    for (name, layout, concurrency) in [
        ("a key per job", Layout::InARow(1), CONCURRENCY),
        ("20 jobs per key in a row", Layout::InARow(20), CONCURRENCY),
        ("1,000 keys in turn", Layout::InTurn(1_000), CONCURRENCY),
        ("10 keys in turn, against 10 slots", Layout::InTurn(10), 10),
        (
            "10 keys in a row, against 10 slots",
            Layout::InARow(setup.jobs.div_ceil(10)),
            10,
        ),
    ] {
        let ordered = Drain {
            layout,
            batch,
            ..plain
        };
        figures.push(
            ordered
                .against(
                    Drain {
                        concurrency,
                        ..plain
                    },
                    setup,
                    name,
                    2.5,
                )
                .await?,
        );
    }
    Ok(figures)
}

pub(super) async fn ordered_backlog(
    setup: &Setup,
    batch: usize,
    backlog: usize,
) -> Result<Vec<Figure>, Failure> {
    let [long, short] = [backlog, backlog / 10].map(|backlog| Drain {
        layout: Layout::InTurn(10),
        backlog,
        batch,
        ..Drain::plain(setup)
    });
    let name = "10 keys, against a tenth of the backlog";
    Ok(vec![long.against(short, setup, name, 1.25).await?])
}

pub(super) async fn tracked(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let (plain, layout) = (Drain::plain(setup), Layout::Tracked);
    let tracked = Drain { layout, ..plain };
    Ok(vec![
        tracked.against(plain, setup, "tracked jobs", 1.7).await?,
    ])
}

pub(super) async fn prefetch(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let plain = Drain::plain(setup);
    let prefetching = Drain {
        prefetch: 1_000,
        ..plain
    };
    Ok(vec![
        prefetching
            .against(plain, setup, "a prefetch of 1,000", 1.0)
            .await?,
    ])
}
