//! Benchmarks of goqueue, compared with other queues on private servers.
//! `cargo run --release -p goqueue-bench -- compare` measures the benchmark page, and `--help`
//! lists the other subcommands.

mod backend;
mod batches;
mod child;
mod compare;
mod contest;
mod encryption;
mod fleet;
mod log;
mod measures;
mod process;
mod report;
mod sample;
mod servers;
mod targets;
mod work;
mod workloads;

use clap::{Parser, Subcommand};

use backend::Backend;
use sample::Failure;
use servers::ServerKind;

#[derive(Debug, Parser)]
#[command(about = "Benchmarks of goqueue")]
struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Measure the benchmark page, and write it and the README's table
    Compare(compare::Options),
    /// Compare the PostgreSQL driver with other queues
    Postgres(backend::Options),
    /// Compare the Redis driver with other queues
    Redis(backend::Options),
    /// Compare the MySQL driver with another queue
    Mysql {
        /// The server to use; apalis-mysql needs MySQL
        #[arg(long, value_enum, default_value = "mysql")]
        server: ServerKind,
        #[command(flatten)]
        options: backend::Options,
    },
    /// Compare the SQLite driver with other queues
    Sqlite(backend::Options),
    /// Compare jobs that take time, and single jobs, with other queues on a server that is 1 ms
    /// away
    Network(contest::network::Options),
    /// Measure the processor time of a steady load under an open PostgreSQL transaction
    OpenTransaction(contest::open_transaction::Options),
    /// Compare a batch with plain jobs, and time the links of a chain
    Batches(batches::Options),
    /// Compare jobs with steps or a child with plain jobs and with DBOS, on PostgreSQL and Redis
    Steps(contest::steps::Options),
    /// Benchmark PostgreSQL with finished jobs kept: the drain beside River, searches, and the size
    /// of the tables
    Finished(contest::finished::Options),
    /// Compare encrypted jobs of 1 KB with plain ones, on PostgreSQL and Redis
    Encryption(encryption::Options),
    #[command(flatten)]
    Workload(workloads::Workload),
    /// Count what idle and busy workers cost a server, with many queues and over a slow network
    Fleet(fleet::Options),
    /// Benchmark the log on MySQL or MariaDB
    Log(log::Options),
    /// Run goqueue's process of a comparison with other queues
    #[command(hide = true)]
    Contend { task: String },
    /// Run a worker process of a measurement
    #[command(hide = true)]
    Work { url: String, concurrency: usize },
}

impl What {
    /// Returns the services that the benchmark needs.
    fn services(&self) -> Vec<&'static str> {
        match self {
            Self::Compare(options) => vec!["redis", options.server.service(), "postgres"],
            Self::Postgres(_) | Self::OpenTransaction(_) | Self::Finished(_) => vec!["postgres"],
            Self::Redis(_) => vec!["redis"],
            Self::Mysql { server, .. } => vec![server.service()],
            Self::Network(options) => vec![options.service()],
            Self::Batches(options) => vec![options.service()],
            Self::Steps(options) => options.services(),
            Self::Encryption(_) => vec!["redis", "postgres"],
            Self::Workload(workload) => workload.services(),
            Self::Fleet(options) => options.services(),
            Self::Log(options) => vec![options.server.service()],
            Self::Sqlite(_) | Self::Contend { .. } | Self::Work { .. } => vec![],
        }
    }

    /// Returns the backend whose targets apply, or `None` if each result names its own.
    fn backend(&self) -> Option<&'static str> {
        match self {
            Self::Postgres(_) | Self::OpenTransaction(_) | Self::Finished(_) => Some("postgres"),
            Self::Redis(_) => Some("redis"),
            Self::Mysql { .. } | Self::Log(_) => Some("mysql"),
            Self::Sqlite(_) => Some("sqlite"),
            Self::Network(options) => Some(options.service()),
            Self::Workload(workload) => Some(workload.backend()),
            _ => None,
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
    println!("{}\n", process::machine());
    let backend = what.backend();
    match what {
        What::Compare(options) => return compare::run(&options).await,
        What::Postgres(options) => Backend::postgres().await?.run(&options).await?,
        What::Redis(options) => Backend::redis().await?.run(&options).await?,
        What::Mysql { server, options } => Backend::mysql(server).await?.run(&options).await?,
        What::Sqlite(options) => Backend::sqlite()?.run(&options).await?,
        What::Network(options) => contest::network::run(options).await?,
        What::OpenTransaction(options) => contest::open_transaction::run(options).await?,
        What::Batches(options) => batches::run(options).await?,
        What::Steps(options) => contest::steps::run(options).await?,
        What::Finished(options) => contest::finished::run(options).await?,
        What::Encryption(options) => encryption::run(options).await?,
        What::Workload(workload) => workload.run().await?,
        What::Fleet(options) => fleet::run(&options).await?,
        What::Log(options) => log::run(&options).await?,
        What::Contend { .. } | What::Work { .. } => return Ok(()),
    }
    targets::judge(backend)
}
