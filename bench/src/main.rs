//! Benchmarks of goqueue, compared with baselines and with other queues.
//! `cargo run --release -p goqueue-bench -- memory` runs the benchmark of the in-process driver.
//! `redis`, `mysql`, `postgres`, `sqlite` and `log` run those of the durable drivers and the log, on private
//! servers.

mod backend;
mod batches;
mod child;
mod compare;
mod contest;
mod encryption;
mod fleet;
mod forward;
mod groups;
mod idle_schedules;
mod limits;
mod log;
mod measures;
mod memory;
mod moving;
mod mysql;
mod postgres;
mod process;
mod redis;
mod report;
mod sample;
mod series;
mod serve;
mod servers;
mod sql;
mod sqlite;
mod sqs;
mod waits;
mod work;
mod workloads;

use clap::{Args, Parser, Subcommand};

use backend::{Amount, Part};
use mysql::Mysql;
use postgres::Postgres;
use redis::Redis;
use sample::Failure;
use servers::ServerKind;
use sqlite::Sqlite;

#[derive(Debug, Parser)]
#[command(about = "Benchmarks of goqueue")]
struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Benchmark the in-process driver: enqueueing, draining, middleware, idle load and memory
    Memory {
        /// The number of jobs per measurement
        #[arg(long, default_value_t = 300_000)]
        jobs: usize,
        /// The number of rounds; the result is their median
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// Benchmark the Redis driver on a private server, compared with bare scripts and other queues
    Redis {
        /// The number of jobs per measurement
        #[arg(long, default_value_t = 100_000)]
        jobs: usize,
        /// The parts to measure; all by default
        #[arg(long, value_delimiter = ',')]
        only: Vec<Part>,
        #[command(flatten)]
        how: How,
    },
    /// Move a Redis queue from layout 1 beside live traffic, and measure the longest script
    RedisUpgrade {
        /// The number of jobs to move
        #[arg(long, default_value_t = 1_000_000)]
        jobs: usize,
    },
    /// Compare encrypted jobs of 1 KB with plain ones, on PostgreSQL and Redis
    Encryption(encryption::Options),
    /// Count what idle and busy workers cost a server, with many queues and over a slow network
    Fleet(fleet::Options),
    /// Forward jobs to an HTTP endpoint that does nothing, on Redis and PostgreSQL
    Forward(forward::Options),
    /// Compare jobs in groups and with priorities with plain jobs
    Groups(groups::Options),
    /// Move mixed jobs from SQLite to PostgreSQL to Redis while the mover is killed, and verify them
    Move {
        /// The number of jobs
        #[arg(long, default_value_t = 100_000)]
        jobs: usize,
        /// How often the mover is killed on each of the two ways
        #[arg(long, default_value_t = 5)]
        kills: usize,
    },
    /// Run the mover process of a measurement
    #[command(hide = true)]
    Mover { source: String, target: String },
    /// Benchmark the MySQL driver on a private server, compared with bare statements and another queue
    Mysql {
        /// The number of jobs per measurement
        #[arg(long, default_value_t = 40_000)]
        jobs: usize,
        /// The server to use; apalis-mysql needs MySQL
        #[arg(long, value_enum, default_value = "mysql")]
        server: ServerKind,
        /// The parts to measure; all by default
        #[arg(long, value_delimiter = ',')]
        only: Vec<Part>,
        #[command(flatten)]
        how: How,
    },
    /// Compare jobs that take time, and single jobs, with other queues on a server that is 1 ms away
    Network(contest::network::Options),
    /// Benchmark the PostgreSQL driver on a private server, compared with bare statements and other queues
    Postgres {
        /// The number of jobs per measurement
        #[arg(long, default_value_t = 40_000)]
        jobs: usize,
        /// The parts to measure; all by default
        #[arg(long, value_delimiter = ',')]
        only: Vec<Part>,
        #[command(flatten)]
        how: How,
    },
    /// Benchmark the SQLite driver on a new file, compared with bare statements and other queues
    Sqlite {
        /// The number of jobs per measurement
        #[arg(long, default_value_t = 40_000)]
        jobs: usize,
        /// The parts to measure; all by default
        #[arg(long, value_delimiter = ',')]
        only: Vec<Part>,
        #[command(flatten)]
        how: How,
    },
    /// Measure the memory of a worker on an SQS emulator; needs `--features goqueue/sqs`
    Sqs {
        /// The number of jobs to drain
        #[arg(long, default_value_t = 5_000)]
        jobs: usize,
    },
    /// Compare a batch with plain jobs, and measure a chain of jobs and waiting workflows
    Batches(batches::Options),
    /// Measure the cost of a limit that is never reached, and the calls of a full one
    Limits(limits::Options),
    /// Measure an idle worker beside many schedules that were set at run time, on PostgreSQL and Redis
    IdleSchedules(idle_schedules::Options),
    /// Measure signals, child calls and an idle worker beside many waiting jobs, on PostgreSQL and Redis
    Waits(waits::Options),
    /// Compare jobs with steps or a child with plain jobs and with DBOS, on PostgreSQL and Redis
    Steps(contest::steps::Options),
    /// Measure enqueueing over HTTP and the memory of open streams, on Redis and PostgreSQL
    Serve(serve::Options),
    /// Run the server process of `serve`
    #[command(hide = true)]
    ApiServer { url: String },
    /// Run the benchmarks of the docs, and write the benchmark page and the README's table
    Compare(compare::Options),
    /// Benchmark PostgreSQL with finished jobs kept: the drain beside River, searches, and the size of the tables
    Finished(contest::finished::Options),
    /// Measure the processor time of a steady load under an open PostgreSQL transaction
    OpenTransaction(contest::open_transaction::Options),
    /// Run goqueue's process of a comparison with other queues
    #[command(hide = true)]
    Contend { task: String },
    /// Benchmark the log on a private server, compared with bare statements
    Log {
        /// The number of messages per measurement
        #[arg(long, default_value_t = 40_000)]
        messages: usize,
        /// The number of finished keys; a backlog has a fifth as many
        #[arg(long, default_value_t = 1_000_000)]
        keys: usize,
        /// The server to use
        #[arg(long, value_enum, default_value = "mariadb")]
        server: ServerKind,
        /// The parts to measure; all by default
        #[arg(long, value_delimiter = ',')]
        only: Vec<log::Part>,
        /// The number of rounds; the result is their median
        #[arg(long, default_value_t = 3)]
        rounds: usize,
    },
    #[command(flatten)]
    Workload(workloads::Workload),
    /// Run a worker process of a measurement
    #[command(hide = true)]
    Work { url: String, concurrency: usize },
}

#[derive(Debug, Args)]
struct How {
    /// The size of a payload, in bytes of JSON
    #[arg(long, default_value_t = 100)]
    payload: usize,
    /// The number of rounds; the result is their median
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    field: contest::Field,
    /// Deprecated and ignored: each queue gets as many jobs as fill a round
    #[arg(long = "peer-jobs", hide = true)]
    _peer_jobs: Option<usize>,
}

impl How {
    fn amount(&self, jobs: usize) -> Amount {
        Amount {
            jobs,
            payload: self.payload,
            rounds: self.rounds,
        }
    }
}

impl What {
    /// Returns the services that the benchmark needs.
    fn services(&self) -> Vec<&'static str> {
        match self {
            Self::Memory { .. } | Self::Sqlite { .. } | Self::Work { .. } => vec![],
            Self::Redis { .. } | Self::RedisUpgrade { .. } => vec!["redis"],
            Self::Mysql { server, .. } | Self::Log { server, .. } => vec![server.service()],
            Self::Workload(workload) => workload.services(),
            Self::Move { .. } | Self::Waits(_) => vec!["redis", "postgres"],
            Self::Forward(_) => vec!["redis", "postgres"],
            Self::Steps(options) => options.services(),
            Self::Network(options) => vec![options.service()],
            Self::Groups(options) => options.services(),
            Self::Encryption(_) => vec!["redis", "postgres"],
            Self::Fleet(options) => options.services(),
            Self::Mover { .. } => vec![],
            Self::Postgres { .. } => vec!["postgres"],
            Self::Serve(_) => vec!["redis", "postgres"],
            Self::ApiServer { .. } => vec![],
            Self::Sqs { .. } => vec!["sqs"],
            Self::Batches(options) => vec![options.service()],
            Self::Limits(options) => options.services(),
            Self::IdleSchedules(options) => options.services(),
            Self::Compare(options) => vec!["redis", options.server.service(), "postgres"],
            Self::OpenTransaction(_) | Self::Finished(_) => vec!["postgres"],
            Self::Contend { .. } => vec![],
        }
    }
}

fn main() -> Result<(), Failure> {
    let what = Arguments::parse().what;
    if let What::Contend { .. } = what {
        return contest::contend();
    }
    servers::start(&what.services())?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    // Spawned, so that it runs on the same threads as its connections.
    runtime.block_on(async { tokio::spawn(run(what)).await? })
}

async fn run(what: What) -> Result<(), Failure> {
    if let What::Work { url, concurrency } = &what {
        return child::work(url, *concurrency).await;
    }
    if let What::ApiServer { url } = &what {
        return serve::server(url).await;
    }
    println!("{}\n", process::machine());
    let figures = match what {
        What::Redis { jobs, only, how } => {
            let redis = Redis::start(how.field.clone()).await?;
            redis::run(&redis, how.amount(jobs), &only).await?
        }
        What::Mysql {
            jobs,
            server,
            only,
            how,
        } => {
            let mysql = Mysql::start(server, how.field.clone()).await?;
            sql::run(&mysql, how.amount(jobs), &only).await?
        }
        What::Postgres { jobs, only, how } => {
            let postgres = Postgres::start(how.field.clone()).await?;
            postgres::run(&postgres, how.amount(jobs), &only).await?
        }
        What::Batches(options) => batches::run(options).await?,
        What::IdleSchedules(options) => idle_schedules::run(options).await?,
        What::Waits(options) => waits::run(options).await?,
        What::Steps(options) => contest::steps::run(options).await?,
        What::Network(options) => contest::network::run(options).await?,
        What::Limits(options) => limits::run(options).await?,
        What::Sqlite { jobs, only, how } => {
            let sqlite = Sqlite::start(how.field.clone()).await?;
            sql::run(&sqlite, how.amount(jobs), &only).await?
        }
        What::Serve(options) => serve::run(options).await?,
        What::Sqs { jobs } => sqs::run(jobs).await?,
        What::Compare(options) => return compare::run(&options).await,
        What::Finished(options) => contest::finished::run(options).await?,
        What::OpenTransaction(options) => contest::open_transaction::run(options).await?,
        What::Workload(workload) => workload.run().await?,
        What::Move { jobs, kills } => return moving::run(jobs, kills).await,
        What::Encryption(options) => encryption::run(options).await?,
        What::Fleet(options) => fleet::run(&options).await?,
        What::Forward(options) => forward::run(options).await?,
        What::Groups(options) => groups::run(options).await?,
        What::Mover { source, target } => return moving::mover(&source, &target).await,
        What::RedisUpgrade { jobs } => return redis::upgrade::run(jobs).await,
        What::Memory { jobs, rounds } => return memory::run(jobs, rounds).await,
        What::Log {
            messages,
            keys,
            server,
            only,
            rounds,
        } => {
            let url = servers::mysql(server).await?;
            return log::run(&url, messages, keys, rounds, &only).await;
        }
        What::Work { .. } | What::Contend { .. } | What::ApiServer { .. } => return Ok(()),
    };
    report::summary(&figures);
    Ok(())
}
