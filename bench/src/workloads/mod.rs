//! How the cost of a call or a job grows with the backlog.

mod backlog;
mod features;
mod first_lookups;
mod interfaces;
mod kept_slots;
mod old_snapshot;
mod ordered;
mod priorities;
mod removals;
mod selections;
mod units;

use std::fs;

use clap::{Args, Subcommand, ValueEnum};
use goqueue::Queue;

use crate::{
    sample::Failure,
    servers::{self, ServerKind},
};

/// The size of a payload, in bytes of JSON.
const PAYLOAD: usize = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum Workload {
    /// Measure `status` and `cancel` beside a backlog and beside a tenth of it, and then its counts
    Lookups(Setup),
    /// Measure the server's processor time for 2,000 cancellations at once, before and after the
    /// first lookup in a backlog (Redis)
    FirstLookups(Setup),
    /// Drain jobs with ten ordering keys from a backlog and from a tenth of it
    Ordered {
        #[command(flatten)]
        setup: Setup,
        /// The number of waiting jobs
        #[arg(long, default_value_t = 1_000_000)]
        backlog: usize,
    },
    /// Purge a backlog of jobs of 100 ms, and cancel it as a selection, without and beside a busy
    /// worker
    Removals(Setup),
    /// Measure selections by id, unique key and tag beside a backlog and beside a tenth of it, and
    /// on SQL backends a change of all jobs
    Selections(Setup),
    /// Count the requests for a backlog with three priorities and with one (PostgreSQL)
    Priorities(Setup),
    /// Count the blocks that a light load of mixed jobs reads, before and after many jobs have run
    /// under an open transaction (PostgreSQL)
    OldSnapshot(Setup),
    /// Measure the rate and the requests of `spend` with 3 and with 30 workers (Redis, PostgreSQL)
    Units(Setup),
    /// Drain a backlog in one of four queues, beside a worker that has only that queue
    KeptSlots(Setup),
    /// Compare jobs that have tags, a follow-up or a budget, or are cancelled by name, with plain
    /// ones, and a long chain with a short one
    Features(Setup),
    /// Time the command, the HTTP API, forwarding and the dashboard, beside a backlog and a tenth of it
    Interfaces {
        #[command(flatten)]
        setup: Setup,
        #[command(flatten)]
        options: interfaces::Options,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Setup {
    /// The backend, on a private server
    #[arg(long, value_enum, default_value = "postgres")]
    backend: Kind,
    /// The number of jobs
    #[arg(long, default_value_t = 20_000)]
    jobs: usize,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Redis,
    Postgres,
    Mariadb,
    Mysql,
    Sqlite,
}

impl Workload {
    fn setup(&self) -> &Setup {
        let (Self::Ordered { setup, .. }
        | Self::Interfaces { setup, .. }
        | Self::Features(setup)
        | Self::Lookups(setup)
        | Self::FirstLookups(setup)
        | Self::Removals(setup)
        | Self::Selections(setup)
        | Self::Priorities(setup)
        | Self::Units(setup)
        | Self::KeptSlots(setup)
        | Self::OldSnapshot(setup)) = self;
        setup
    }

    pub(crate) fn services(&self) -> Vec<&'static str> {
        match self.setup().backend {
            Kind::Sqlite => vec![],
            Kind::Redis => vec!["redis"],
            Kind::Postgres => vec!["postgres"],
            Kind::Mariadb => vec![ServerKind::Mariadb.service()],
            Kind::Mysql => vec![ServerKind::Mysql.service()],
        }
    }

    /// Returns the name of the driver.
    pub(crate) fn backend(&self) -> &'static str {
        match self.setup().backend {
            Kind::Redis => "redis",
            Kind::Postgres => "postgres",
            Kind::Mariadb | Kind::Mysql => "mysql",
            Kind::Sqlite => "sqlite",
        }
    }

    pub(crate) async fn run(&self) -> Result<(), Failure> {
        if self.setup().jobs < 100 || self.setup().rounds == 0 {
            return Err("expected at least 100 jobs and 1 round".into());
        }
        match self {
            Self::Lookups(setup) => backlog::lookups(setup).await,
            Self::FirstLookups(setup) => first_lookups::run(setup).await,
            Self::Ordered { setup, backlog } => ordered::run(setup, *backlog).await,
            Self::Removals(setup) => removals::run(setup).await,
            Self::Selections(setup) => selections::run(setup).await,
            Self::Priorities(setup) => priorities::run(setup).await,
            Self::Units(setup) => units::run(setup).await,
            Self::KeptSlots(setup) => kept_slots::run(setup).await,
            Self::Features(setup) => features::run(setup).await,
            Self::Interfaces { setup, options } => interfaces::run(setup, options).await,
            Self::OldSnapshot(setup) => old_snapshot::run(setup).await,
        }
    }
}

impl Setup {
    /// Empties the backend and returns its URL. Earlier connections must be closed.
    async fn empty_url(&self) -> Result<String, Failure> {
        match self.backend {
            Kind::Redis => Ok(servers::redis().await?.0),
            Kind::Postgres => servers::postgres().await,
            Kind::Mariadb => servers::mysql(ServerKind::Mariadb).await,
            Kind::Mysql => servers::mysql(ServerKind::Mysql).await,
            Kind::Sqlite => empty_sqlite("bench"),
        }
    }

    /// Returns the URL of an empty database. Each `number` has its own.
    async fn numbered_url(&self, number: u8) -> Result<String, Failure> {
        let name = &format!("bench_{number}");
        match self.backend {
            Kind::Redis => servers::redis_numbered(number).await,
            Kind::Postgres => servers::postgres_named(name).await,
            Kind::Mariadb => servers::mysql_named(ServerKind::Mariadb, name).await,
            Kind::Mysql => servers::mysql_named(ServerKind::Mysql, name).await,
            Kind::Sqlite => empty_sqlite(name),
        }
    }

    /// Like `empty_url`, for a workload that only runs on PostgreSQL.
    async fn empty_postgres_url(&self) -> Result<String, Failure> {
        if self.backend != Kind::Postgres {
            return Err("expected `--backend postgres`".into());
        }
        self.empty_url().await
    }

    async fn empty_queue(&self) -> Result<Queue, Failure> {
        Ok(Queue::connect_url(&self.empty_url().await?).await?)
    }
}

/// Returns the URL of an SQLite database with this name, which does not exist yet.
fn empty_sqlite(name: &str) -> Result<String, Failure> {
    let folder = servers::target()?.join("bench-workloads").join(name);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }

    fs::create_dir_all(&folder)?;
    Ok(format!("sqlite://{}", folder.join("jobs.db").display()))
}
