//! The benchmark of the SQLite driver.

mod bare;

use std::fs;

use goqueue::Queue;

use self::bare::Bare;
use crate::{
    backend::{Backend, Baseline},
    contest::{Field, Place},
    measures::BULK,
    report::Target,
    sample::{Failure, Sample},
    servers,
    sql::{Sql, Targets},
};

pub(crate) type Sqlite = Backend<Bare>;

impl Sqlite {
    pub(crate) async fn start(field: Field) -> Result<Self, Failure> {
        // Not in the directory for temporary files, which may be in memory.
        let folder = servers::target()?.join("bench-sqlite");
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;
        let file = folder.join("jobs.db");
        let url = format!("sqlite://{}", file.display());
        Ok(Self {
            queue: Queue::connect_url(&url).await?,
            baseline: Bare::open(&file)?,
            url,
            place: Place::Sqlite,
            field,
        })
    }
}

impl Baseline for Bare {
    async fn empty(&self) -> Result<(), Failure> {
        self.run(bare::empty).await
    }

    /// SQLite has one writer, so more callers do not help.
    async fn enqueue(&self, _: usize, jobs: usize, payload: usize) -> Result<Sample, Failure> {
        self.run(move |connection| bare::push(connection, jobs, 1, payload))
            .await
    }

    async fn bulk(&self, jobs: usize, payload: usize) -> Result<Sample, Failure> {
        self.run(move |connection| bare::push(connection, jobs, BULK, payload))
            .await
    }

    async fn drain(&self) -> Result<Sample, Failure> {
        self.run(bare::drain).await
    }
}

impl Sql for Bare {
    const NAME: &'static str = "sqlite";
    const TARGETS: Targets = Targets {
        // The baseline encodes no envelope, and its table has fewer indexes. It also passes no call to another thread.
        one_caller: &[Target::OfBaseline(0.5)],
        many_callers: &[Target::OfBaseline(7.0)],
        bulk: &[Target::OfBaseline(0.4)],
        // For the same reasons, the drain reaches 0.8 to 0.9 of the baseline, depending on the machine.
        drain: &[Target::OfBaseline(0.7)],
        latency: |call| call + 0.2,
        latency_across: 10.0,
        idle: f64::INFINITY,
    };

    async fn statements(&self) -> Result<Option<f64>, Failure> {
        Ok(None)
    }

    async fn bytes(&self) -> Result<f64, Failure> {
        self.run(bare::bytes).await
    }
}
