//! Deploys that change a job type.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

mod aliases;
mod options;
mod processes;
mod table;
mod unreadable;
mod versions;

use std::time::{Duration, UNIX_EPOCH};

use goqueue::{Queue, QueueName, WorkerBuilder, WorkerHandle, driver::QueueStats};
use tokio::{
    sync::oneshot,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::support::{patient, sqlite, sqs, unique, url};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backend {
    Memory,
    Sqlite,
    Redis,
    Sqs,
}

impl Backend {
    /// Connects to a part of the backend that no other test uses.
    async fn connect(self) -> Queue {
        let name = unique();
        let config = match self {
            Self::Memory => {
                // The ages of jobs have to follow a paused clock too.
                goqueue_core::system::simulate(1, UNIX_EPOCH + SECOND * 1_800_000_030);
                return Queue::new(goqueue::memory::MemoryDriver::new());
            }
            Self::Sqlite => patient(&sqlite(&name), ""),
            Self::Redis => {
                let prefix = format!("redis.prefix = '{name}'");
                patient(&url("GOQUEUE_TEST_REDIS_URL"), &prefix)
            }
            Self::Sqs => patient(&sqs(&name, false), ""),
        };
        Queue::connect(&config).await.unwrap()
    }
}

/// A worker that runs until it is stopped.
struct Running {
    handle: WorkerHandle,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Running {
    fn start(worker: WorkerBuilder) -> Self {
        let worker = worker.build().unwrap();
        let handle = worker.handle();
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            worker
                .run_until(async { drop(stopped.await) })
                .await
                .unwrap();
        });
        Self { handle, stop, task }
    }

    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.task.await.unwrap();
    }
}

async fn stats(queue: &Queue, name: &str) -> QueueStats {
    let name = QueueName::new(name).unwrap();
    queue.inspect().unwrap().stats(&name).await.unwrap()
}

async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_so().await {
            sleep(SECOND / 10).await;
        }
    };
    let ended = timeout(SECOND * 300, wait).await;
    ended.unwrap_or_else(|_| panic!("waited in vain for {what}"));
}
