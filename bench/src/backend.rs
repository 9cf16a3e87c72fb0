//! The benchmark of one backend: its contest with other queues, and the resources that jobs and
//! workers take.

use std::fs;

use goqueue::Queue;

use crate::{
    child,
    contest::{self, Field, Place},
    measures, report,
    sample::Failure,
    servers::{self, ServerKind},
};

/// The number of jobs whose storage is measured.
const PENDING: usize = 100_000;

/// A part of a backend's benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Enqueueing, draining and pick-up, compared with other queues
    Rates,
    /// The storage of a pending job, and the memory of a draining worker
    Memory,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The number of jobs in the first round; it grows until a round is long enough. `memory`
    /// drains ten times as many
    #[arg(long, default_value_t = 40_000)]
    jobs: usize,
    /// The parts to measure; all by default
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// The size of a payload, in bytes of JSON
    #[arg(long, default_value_t = 100)]
    payload: usize,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    field: Field,
}

/// Returns whether a part is selected by `only`. An empty list selects all parts.
pub(crate) fn is_in<P: Copy + PartialEq>(part: P, only: &[P]) -> bool {
    only.is_empty() || only.contains(&part)
}

/// The size of the measurements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    /// Jobs per measurement.
    pub(crate) jobs: usize,
    /// The size of a payload, in bytes of JSON.
    pub(crate) payload: usize,
    pub(crate) rounds: usize,
}

/// A private server, or a folder for SQLite.
pub(crate) struct Backend {
    pub(crate) url: String,
    pub(crate) place: Place,
}

impl Backend {
    pub(crate) async fn redis() -> Result<Self, Failure> {
        let (url, pid) = servers::redis().await?;
        let place = Place::Redis { pid };
        Ok(Self { url, place })
    }

    pub(crate) async fn postgres() -> Result<Self, Failure> {
        Ok(Self {
            url: servers::postgres().await?,
            place: Place::Postgres,
        })
    }

    pub(crate) async fn mysql(kind: ServerKind) -> Result<Self, Failure> {
        Ok(Self {
            url: servers::mysql(kind).await?,
            place: Place::Mysql,
        })
    }

    pub(crate) fn sqlite() -> Result<Self, Failure> {
        // Not in the directory for temporary files, which may be in memory.
        let folder = servers::target()?.join("bench-sqlite");
        fs::create_dir_all(&folder)?;
        Ok(Self {
            url: format!("sqlite://{}", folder.join("jobs.db").display()),
            place: Place::Sqlite,
        })
    }

    /// Runs the selected parts.
    pub(crate) async fn run(&self, options: &Options) -> Result<(), Failure> {
        let amount = Amount {
            jobs: options.jobs,
            payload: options.payload,
            rounds: options.rounds,
        };
        if is_in(Part::Rates, &options.only) {
            contest::run(self, &options.field, amount).await?;
        }
        if is_in(Part::Memory, &options.only) {
            self.memory(amount).await?;
        }
        Ok(())
    }

    /// Measures the bytes per pending job, and the memory of a draining worker.
    async fn memory(&self, amount: Amount) -> Result<(), Failure> {
        let (place, name) = (self.place, self.place.name());
        let url = place.empty(&self.url).await?;
        let queue = Queue::connect_url(&url).await?;
        let before = place.bytes(&url).await?;
        measures::bulk(&queue, PENDING, amount.payload).await?;
        let each = (place.bytes(&url).await? - before) / PENDING as f64;
        let storage = format!("{name}: storage of a pending job");
        report::figure(storage, "bytes", each);

        let more = (10 * amount.jobs).saturating_sub(PENDING);
        measures::bulk(&queue, more, amount.payload).await?;
        queue.close().await?;
        child::resident(name, &url).await
    }
}
