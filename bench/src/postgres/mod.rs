//! The benchmark of the PostgreSQL driver.

mod bare;

use goqueue::Queue;

use self::bare::Bare;
use crate::{
    backend::{Amount, Backend, Baseline, Part, is_in},
    contest::{Field, Place},
    measures::{self, CONCURRENCY},
    report::{Figure, Target},
    sample::{Failure, Sample, percentile},
    servers,
    sql::{self, Sql, Targets},
};

/// The number of jobs that leave dead rows behind before a drain under an old snapshot.
const DEAD_ROWS: usize = 200_000;

pub(crate) type Postgres = Backend<Bare>;

impl Postgres {
    pub(crate) async fn start(field: Field) -> Result<Self, Failure> {
        let url = servers::postgres().await?;
        Ok(Self {
            queue: Queue::connect_url(&url).await?,
            baseline: Bare::connect(&url).await?,
            url,
            place: Place::Postgres,
            field,
        })
    }

    /// Drains the queue while an old transaction keeps the server from removing dead rows, in turns with
    /// drains without one.
    async fn snapshot(&self, amount: Amount) -> Result<Figure, Failure> {
        let mut ratios = Vec::new();
        for _ in 0..amount.rounds {
            self.baseline.empty().await?;
            let free = self.fill_and_drain(amount.jobs, amount.payload).await?;
            let snapshot = self.baseline.snapshot().await?;
            for some in measures::batches(DEAD_ROWS, amount.jobs) {
                self.fill_and_drain(some, amount.payload).await?;
            }
            let held = self.fill_and_drain(amount.jobs, amount.payload).await?;
            snapshot.rollback().await?;
            ratios.push(held.rate() / free.rate());
        }
        self.baseline.empty().await?;
        Ok(Figure::with_target(
            "postgres: drain under an old snapshot",
            "x that without",
            percentile(&ratios, 0.5),
            Target::AtLeast(0.8),
        ))
    }

    async fn fill_and_drain(&self, jobs: usize, payload: usize) -> Result<Sample, Failure> {
        measures::bulk(&self.queue, jobs, payload).await?;
        measures::drain(&self.queue, CONCURRENCY).await
    }
}

/// Runs the selected parts, or all if `only` is empty.
pub(crate) async fn run(
    postgres: &Postgres,
    amount: Amount,
    only: &[Part],
) -> Result<Vec<Figure>, Failure> {
    let mut figures = sql::run(postgres, amount, only).await?;
    if is_in(Part::Snapshot, only) {
        figures.push(postgres.snapshot(amount).await?);
    }
    Ok(figures)
}

impl Sql for Bare {
    const NAME: &'static str = "postgres";
    const TARGETS: Targets = Targets {
        // The baseline encodes no envelope, and its table has fewer indexes.
        one_caller: &[Target::OfBaseline(0.55)],
        many_callers: &[Target::OfBaseline(1.5)],
        bulk: &[Target::OfBaseline(0.5)],
        drain: &[Target::OfBaseline(0.55)],
        latency: |call| call + 1.0,
        latency_across: 15.0,
        idle: 2.0,
    };

    async fn statements(&self) -> Result<Option<f64>, Failure> {
        self.transactions().await.map(Some)
    }

    async fn bytes(&self) -> Result<f64, Failure> {
        self.bytes_of("goqueue_jobs").await
    }
}
