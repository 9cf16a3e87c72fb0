//! Runs the processes of a program on a real server.

use std::{sync::Arc, thread, time::Duration};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use goqueue::{
    Config, Enqueued, Error, Queue, Result,
    driver::Driver,
    mysql::sqlx::{self, Connection, MySqlConnection, PgConnection},
    queue::Enqueue,
};
use goqueue_sim::{Client, Host, MOST_REAL_WORKERS, ServerFault};
use parking_lot::Mutex;
use tokio::{
    runtime::Builder,
    sync::{mpsc, oneshot},
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::stage::Change;

/// How long a transaction may take. The program's own connections have no timeouts.
const TRANSACTION: Duration = Duration::from_secs(20);
/// How often a process checks whether it is frozen.
const TICK: Duration = Duration::from_millis(20);

/// The configuration of each worker, of the producers, and of the observer.
pub(crate) type Configs = Arc<Mutex<Vec<String>>>;

pub(crate) struct Server {
    configs: Configs,
    changes: mpsc::UnboundedSender<Change>,
    frozen: Arc<Mutex<[bool; MOST_REAL_WORKERS]>>,
}

impl Server {
    pub(crate) fn new(configs: Configs, changes: mpsc::UnboundedSender<Change>) -> Self {
        Self {
            configs,
            changes,
            frozen: Arc::default(),
        }
    }

    fn config(&self, client: Client) -> Result<Config> {
        Config::from_toml(
            &self.configs.lock()[match client {
                Client::Worker(number) => number,
                Client::Producers | Client::Mover => MOST_REAL_WORKERS,
                Client::Observer => MOST_REAL_WORKERS + 1,
            }],
        )
    }
}

/// Enqueues in a transaction on a new connection of this type.
macro_rules! transact {
    ($connection:ty, $url:expr, $jobs:expr, $open_for:expr, $commits:expr) => {{
        let mut connection = <$connection>::connect($url).await.map_err(failed)?;
        let (mut tx, mut answers) = (connection.begin().await.map_err(failed)?, Vec::new());
        for job in $jobs {
            answers.push(job.store_in(&mut tx).await?);
        }
        sleep($open_for).await;
        if $commits {
            tx.commit().await
        } else {
            tx.rollback().await
        }
        .map_err(failed)?;
        Ok(answers)
    }};
}

fn failed(error: sqlx::Error) -> Error {
    Error::Backend {
        driver: "chaos",
        operation: "run a transaction",
        transient: true,
        source: error.into(),
    }
}

#[async_trait]
impl Host for Server {
    fn is_real(&self) -> bool {
        true
    }

    async fn connect(&self, client: Client) -> Result<Arc<dyn Driver>> {
        Ok(Arc::clone(
            Queue::connect(&self.config(client)?).await?.driver(),
        ))
    }

    /// Ends with its runtime, so that the tasks and connections of a process that is killed end at
    /// once.
    async fn run(&self, client: Client, process: BoxFuture<'static, ()>) {
        let frozen = Arc::clone(&self.frozen);
        let stage = self.changes.clone();

        // This ends with the stage. After a panic or an error, the run's own runtime would otherwise
        // wait for this thread for ever, and the test would never print the cause.
        let freezes = async move {
            while !stage.is_closed() {
                sleep(TICK).await;
                while let Client::Worker(number) = client
                    && frozen.lock()[number]
                    && !stage.is_closed()
                {
                    #[allow(clippy::disallowed_methods, reason = "this freezes the whole runtime")]
                    thread::sleep(TICK);
                }
            }
        };
        let thread = spawn_blocking(move || {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime can be created");
            runtime.block_on(async {
                tokio::select! { () = process => {}, () = freezes => {} }
            });
            runtime.shutdown_background();
        });
        thread
            .await
            .expect("the world catches the panics of workers");
    }

    fn has_transactions(&self) -> bool {
        ["driver = \"mysql", "driver = \"postgres"]
            .iter()
            .any(|start| self.configs.lock()[0].starts_with(start))
    }

    async fn transaction(
        &self,
        jobs: Vec<Enqueue>,
        open_for: Duration,
        commits: bool,
    ) -> Result<Vec<Enqueued>> {
        let config = self.config(Client::Producers)?;
        let url = config.driver.expose();
        let transaction = async {
            match config.driver.scheme() == "mysql" {
                true => transact!(MySqlConnection, url, jobs, open_for, commits),
                false => transact!(PgConnection, url, jobs, open_for, commits),
            }
        };
        timeout(TRANSACTION, transaction)
            .await
            .unwrap_or(Err(failed(sqlx::Error::PoolTimedOut)))
    }

    async fn set_fault(&self, fault: ServerFault, is_on: bool) {
        if let ServerFault::FreezeWorker(number) = fault {
            self.frozen.lock()[number] = is_on;
            return;
        }
        let (done, is_done) = oneshot::channel();
        if self.changes.send((fault, is_on, done)).is_ok() {
            let _ = is_done.await;
        }
    }
}
