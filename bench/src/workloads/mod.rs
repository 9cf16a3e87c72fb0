//! Work other than plain jobs: ordering keys, lookups, counts, transactions, results and schedules.

mod backlog;
mod dashboard;
mod drains;
mod global_key;
mod schedules;
mod selections;
mod transactions;
mod until_started;

use std::fs;

use clap::{Args, Subcommand, ValueEnum};
use goqueue::Queue;

use crate::{
    report::Figure,
    sample::Failure,
    servers::{self, ServerKind},
};

/// The size of a payload, in bytes of JSON.
const PAYLOAD: usize = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum Workload {
    /// Drain jobs with ordering keys in several layouts, compared with plain jobs
    Ordered {
        #[command(flatten)]
        setup: Setup,
        /// The number of jobs per enqueue call
        #[arg(long, default_value = "1000")]
        batch: std::num::NonZeroUsize,
        /// Instead, compare the rate at this backlog with that at a tenth of it
        #[arg(long)]
        backlog: Option<usize>,
        /// Enqueue and purge the same backlog first
        #[arg(long, requires = "backlog")]
        purged: bool,
    },
    /// Drain tracked jobs, compared with plain jobs
    Tracked(Setup),
    /// Drain plain jobs with and without a prefetch
    Prefetch(Setup),
    /// Drain plain jobs with a function as their handler, compared with a `Handler`
    Function(Setup),
    /// Measure `status` and `cancel` beside a backlog and beside a tenth of it, and then its counts
    Lookups(Setup),
    /// Measure selections by id, unique key and tag beside a backlog and beside a tenth of it, and a change of all jobs (PostgreSQL, MySQL)
    Selections(Setup),
    /// Measure quick and exact counts of a backlog
    Counts(Setup),
    /// Measure what the history costs plain jobs, and every page of the dashboard beside a backlog
    Dashboard {
        #[command(flatten)]
        setup: Setup,
        /// The number of waiting jobs
        #[arg(long, default_value_t = 1_000_000)]
        backlog: usize,
        /// The number of small workflows beside them
        #[arg(long, default_value_t = 100_000)]
        workflows: usize,
        /// Delay them, instead of leaving them ready
        #[arg(long)]
        delayed: bool,
    },
    /// Measure pick-up and commit rate of jobs in transactions (PostgreSQL)
    Transactions(Setup),
    /// Measure transactions that change a row and enqueue with `unique_until_started`, compared with a plain job (PostgreSQL)
    UntilStarted(Setup),
    /// Measure overlapping transactions with one `unique_until_started` key, compared with a plain job (PostgreSQL, MySQL)
    GlobalKey(Setup),
    /// Measure how late the jobs of schedules start that are due together
    Schedules(Setup),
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
    Memory,
    Redis,
    Postgres,
    Mariadb,
    Mysql,
    Sqlite,
}

impl Workload {
    fn setup(&self) -> &Setup {
        let (Self::Ordered { setup, .. }
        | Self::Tracked(setup)
        | Self::Prefetch(setup)
        | Self::Function(setup)
        | Self::UntilStarted(setup)
        | Self::GlobalKey(setup)
        | Self::Lookups(setup)
        | Self::Selections(setup)
        | Self::Counts(setup)
        | Self::Dashboard { setup, .. }
        | Self::Transactions(setup)
        | Self::Schedules(setup)) = self;
        setup
    }

    pub(crate) fn services(&self) -> Vec<&'static str> {
        match self.setup().backend {
            Kind::Memory | Kind::Sqlite => vec![],
            Kind::Redis => vec!["redis"],
            Kind::Postgres => vec!["postgres"],
            Kind::Mariadb => vec![ServerKind::Mariadb.service()],
            Kind::Mysql => vec![ServerKind::Mysql.service()],
        }
    }

    pub(crate) async fn run(&self) -> Result<Vec<Figure>, Failure> {
        if self.setup().jobs < 100 || self.setup().rounds == 0 {
            return Err("expected at least 100 jobs and 1 round".into());
        }
        match self {
            Self::Ordered {
                setup,
                batch,
                backlog,
                purged,
            } => match *backlog {
                Some(backlog) => {
                    drains::ordered_backlog(setup, batch.get(), backlog, *purged).await
                }
                None => drains::ordered(setup, batch.get()).await,
            },
            Self::Tracked(setup) => drains::tracked(setup).await,
            Self::Prefetch(setup) => drains::prefetch(setup).await,
            Self::Function(setup) => drains::function(setup).await,
            Self::UntilStarted(setup) => until_started::run(setup).await,
            Self::GlobalKey(setup) => global_key::run(setup).await,
            Self::Lookups(setup) => backlog::lookups(setup).await,
            Self::Selections(setup) => selections::run(setup).await,
            Self::Counts(setup) => backlog::counts(setup).await,
            Self::Dashboard {
                setup,
                backlog,
                workflows,
                delayed,
            } => dashboard::run(setup, *backlog, *workflows, *delayed).await,
            Self::Transactions(setup) => transactions::run(setup).await,
            Self::Schedules(setup) => schedules::run(setup).await,
        }
    }
}

impl Setup {
    /// Empties the backend and returns its URL. Earlier connections must be closed.
    async fn empty_url(&self) -> Result<String, Failure> {
        match self.backend {
            Kind::Memory => Ok("memory://".into()),
            Kind::Redis => Ok(servers::redis().await?.0),
            Kind::Postgres => servers::postgres().await,
            Kind::Mariadb => servers::mysql(ServerKind::Mariadb).await,
            Kind::Mysql => servers::mysql(ServerKind::Mysql).await,
            Kind::Sqlite => {
                let folder = servers::target()?.join("bench-workloads");
                if folder.exists() {
                    fs::remove_dir_all(&folder)?;
                }
                fs::create_dir_all(&folder)?;
                Ok(format!("sqlite://{}", folder.join("jobs.db").display()))
            }
        }
    }

    async fn empty_queue(&self) -> Result<Queue, Failure> {
        Ok(Queue::connect_url(&self.empty_url().await?).await?)
    }
}
