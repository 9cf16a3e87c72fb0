//! A private server, and workers with connections of their own behind a relay.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use goqueue::{Config, prelude::*};
use sqlx::{Connection, MySqlConnection, PgConnection, Row};
use tokio::{sync::mpsc, task::JoinSet, time::Instant};

use super::{protocol::Protocol, relay::Relay};
use crate::{
    sample::Failure,
    servers::{self, ServerKind},
    work::{Timed, Told},
};

/// The slots of each worker.
pub(super) const SLOTS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Kind {
    Redis,
    Postgres,
    Mariadb,
    Mysql,
}

impl Kind {
    /// Returns the name of the service.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Postgres => "postgres",
            Self::Mariadb => "mariadb",
            Self::Mysql => "mysql",
        }
    }

    /// Returns what the server counts.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Redis => "commands",
            Self::Postgres => "transactions",
            Self::Mariadb | Self::Mysql => "statements",
        }
    }
}

pub(super) struct Server {
    pub(super) kind: Kind,
    pub(super) url: String,
    /// The settings of the workers, as TOML.
    pub(super) settings: String,
}

impl Server {
    /// Empties the server.
    pub(super) async fn new(kind: Kind, settings: String) -> Result<Self, Failure> {
        // The relay reads the requests, so they must not be encrypted.
        let url = match kind {
            Kind::Redis => servers::redis().await?.0,
            Kind::Postgres => servers::postgres().await? + "?sslmode=disable",
            Kind::Mariadb => servers::mysql(ServerKind::Mariadb).await? + "?ssl-mode=disabled",
            Kind::Mysql => servers::mysql(ServerKind::Mysql).await? + "?ssl-mode=disabled",
        };
        Ok(Self {
            kind,
            url,
            settings,
        })
    }

    /// Returns the server's own count, which on Redis has the commands in scripts. Reading it adds
    /// a few.
    async fn count(&self) -> Result<f64, Failure> {
        Ok(match self.kind {
            Kind::Redis => {
                let patient = redis::AsyncConnectionConfig::new()
                    .set_connection_timeout(None)
                    .set_response_timeout(None);
                let client = redis::Client::open(&*self.url)?;
                let mut connection = client
                    .get_multiplexed_async_connection_with_config(&patient)
                    .await?;
                let info: redis::InfoDict = redis::cmd("INFO").query_async(&mut connection).await?;
                let count = info.get("total_commands_processed");
                count.ok_or("the server does not count its commands")?
            }
            Kind::Postgres => {
                let mut connection = PgConnection::connect(&self.url).await?;
                let query = sqlx::query_scalar(include_str!("transactions.sql"));
                query.fetch_one(&mut connection).await?
            }
            Kind::Mariadb | Kind::Mysql => {
                let mut connection = MySqlConnection::connect(&self.url).await?;
                let query = sqlx::raw_sql("SHOW GLOBAL STATUS LIKE 'Questions'");
                let row = query.fetch_one(&mut connection).await?;
                row.try_get_unchecked::<String, _>("Value")?.parse()?
            }
        })
    }
}

/// The size and the distance of a fleet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) workers: usize,
    pub(super) queues: usize,
    pub(super) round_trip: Duration,
}

/// What was counted in a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) seconds: f64,
    pub(super) requests: f64,
    /// The requests to the state store.
    pub(super) state: f64,
    pub(super) claims: f64,
    pub(super) on_server: f64,
    /// The jobs that have ended.
    pub(super) jobs: f64,
}

pub(super) struct Fleet<'a> {
    server: &'a Server,
    relay: Relay,
    /// The producer, and the queues of the workers.
    queues: Vec<Queue>,
    handles: Vec<goqueue::WorkerHandle>,
    tasks: JoinSet<goqueue::Result<()>>,
    started: tokio::sync::Mutex<mpsc::UnboundedReceiver<Instant>>,
}

impl<'a> Fleet<'a> {
    /// Connects a producer and the workers, and then starts those.
    pub(super) async fn start(server: &'a Server, shape: Shape) -> Result<Self, Failure> {
        let protocol = match server.kind {
            Kind::Redis => Protocol::Redis,
            Kind::Postgres => Protocol::postgres(),
            Kind::Mariadb | Kind::Mysql => Protocol::Mysql,
        };
        let (relay, url) = Relay::before(&server.url, protocol, shape.round_trip)?;
        let config = Config::from_toml(&server.settings)?.with_driver(url.as_str());
        // The first one creates the tables.
        let mut queues = vec![Queue::connect(&config).await?];
        let connecting: Vec<_> = (0..shape.workers)
            .map(|_| Queue::connect(&config))
            .collect();
        let connected = stream::iter(connecting).buffered(20);
        queues.extend(connected.try_collect::<Vec<_>>().await?);

        let (told, started): (Told, _) = mpsc::unbounded_channel();
        let (mut handles, mut tasks) = (Vec::new(), JoinSet::new());
        for queue in &queues[1..] {
            let worker = Worker::builder(queue)
                .concurrency(SLOTS)
                .queue("default", 1);
            let worker = (1..shape.queues).fold(worker, |to, n| to.queue(format!("empty{n}"), 1));
            let worker = worker.state(told.clone()).build()?;
            handles.push(worker.handle());
            tasks.spawn(async { worker.run_until(std::future::pending()).await.map(drop) });
        }
        Ok(Self {
            server,
            relay,
            queues,
            handles,
            tasks,
            started: started.into(),
        })
    }

    /// Enqueues a job, and returns the milliseconds until it starts.
    pub(super) async fn run_job(&self) -> Result<f64, Failure> {
        let began = Instant::now();
        self.queues[0].enqueue(Timed::of(100)).await?;
        let started = self.started.lock().await.recv().await;
        Ok((started.ok_or("the workers have stopped")? - began).as_secs_f64() * 1e3)
    }

    /// Returns the open connections of the workers. The producer has one more.
    pub(super) fn connections(&self) -> usize {
        self.relay
            .counts
            .connections
            .load(Relaxed)
            .saturating_sub(1)
    }

    pub(super) fn ended_jobs(&self) -> usize {
        let ended = self.handles.iter().map(|handle| handle.stats().succeeded);
        ended.sum::<u64>() as usize
    }

    /// Counts while `work` runs.
    pub(super) async fn count<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<(Usage, T), Failure> {
        let counts = &self.relay.counts;
        let read = || {
            let [requests, state, claims] =
                [&counts.requests, &counts.state, &counts.claims].map(|count| count.load(Relaxed));
            [requests, state, claims, self.ended_jobs()]
        };
        let on_server = self.server.count().await?;
        let (began, before) = (Instant::now(), read());
        let result = work.await;
        let (seconds, after) = (began.elapsed().as_secs_f64(), read());
        let [requests, state, claims, jobs] =
            [0, 1, 2, 3].map(|at| (after[at] - before[at]) as f64);
        let usage = Usage {
            seconds,
            requests,
            state,
            claims,
            on_server: self.server.count().await? - on_server,
            jobs,
        };
        Ok((usage, result))
    }

    /// Stops the workers. Returns how many jobs they have run.
    pub(super) async fn stop(mut self) -> Result<usize, Failure> {
        self.handles
            .iter()
            .for_each(goqueue::WorkerHandle::shutdown);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        futures_util::future::try_join_all(self.queues.iter().map(Queue::close)).await?;
        Ok(self.ended_jobs())
    }
}
