//! Options of single jobs and enqueue hooks work by every path.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue::{
    QueueName,
    prelude::*,
    queue::{EnqueueAll, EnqueueHook, EnqueuedJob},
};
use goqueue_postgres::sqlx::{Connection, PgConnection};
use serde::{Deserialize, Serialize};

use crate::support::{patient, sqlite, unique, url};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "paths.welcome", register = false)]
struct Welcome;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "paths.remind", register = false)]
struct Remind;

/// Notes the name and the result of each job.
#[derive(Clone, Default)]
struct Results(Arc<Mutex<Vec<String>>>);

impl Results {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl EnqueueHook for Results {
    fn after(&self, job: &EnqueuedJob, result: &goqueue::Result<Enqueued>) {
        let result = match result {
            Ok(Enqueued::Stored(_)) => "stored",
            Ok(Enqueued::Duplicate(_)) => "duplicate",
            Err(_) => "failed",
        };
        let line = format!("{} {result}", job.name);
        self.0.lock().unwrap().push(line);
    }
}

/// One job that is due, one that is not, and a duplicate of the latter.
fn mixed(queue: &Queue, name: &str) -> EnqueueAll {
    let remind = || queue.enqueue(Remind).delay(HOUR).unique_key("7");
    let jobs = [queue.enqueue(Welcome), remind(), remind()];
    queue.enqueue_all(jobs).queue(name)
}

const MIXED: [&str; 3] = [
    "paths.welcome stored",
    "paths.remind stored",
    "paths.remind duplicate",
];

async fn ready_and_scheduled(queue: &Queue, name: &str) -> (u64, u64) {
    let name = QueueName::new(name).unwrap();
    let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
    (stats.ready, stats.scheduled)
}

#[tokio::test]
async fn each_job_of_enqueue_all_has_its_own_type_and_options() {
    let results = Results::default();
    let queue = Queue::connect_url("memory://").await.unwrap();
    let queue = queue.with_hook(results.clone());

    mixed(&queue, "mail").await.unwrap();
    assert_eq!(results.take(), MIXED);
    assert_eq!(ready_and_scheduled(&queue, "mail").await, (1, 1));

    let jobs = [queue.enqueue(Welcome).queue("own"), queue.enqueue(Remind)];
    queue
        .enqueue_all(jobs)
        .queue("all")
        .delay(HOUR)
        .await
        .unwrap();
    assert_eq!(ready_and_scheduled(&queue, "own").await, (0, 1));
    assert_eq!(ready_and_scheduled(&queue, "all").await, (0, 1));

    let replacing = queue.enqueue(Remind).unique_key("7").replace();
    let error = queue.enqueue_all([replacing]).await.unwrap_err();
    assert!(error.to_string().contains("replace"), "{error}");
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn hooks_learn_of_the_jobs_of_a_transaction_on_postgres() {
    let (url, name) = (url("GOQUEUE_TEST_POSTGRES_URL"), unique());
    let results = Results::default();
    let queue = Queue::connect(&patient(&url, "")).await.unwrap();
    let queue = queue.with_hook(results.clone());
    let mut connection = PgConnection::connect(&url).await.unwrap();

    let mut tx = connection.begin().await.unwrap();
    mixed(&queue, &name).store_in(&mut tx).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(results.take(), MIXED);
    assert_eq!(ready_and_scheduled(&queue, &name).await, (1, 1));

    let mut tx = connection.begin_with("BEGIN READ ONLY").await.unwrap();
    let job = queue.enqueue(Welcome).queue(&name);
    job.store_in(&mut tx).await.unwrap_err();
    assert_eq!(results.take(), ["paths.welcome failed"]);
}

#[tokio::test]
async fn hooks_learn_of_the_jobs_of_a_transaction_of_rusqlite() {
    use goqueue_sqlite::{rusqlite, store_in};

    let url = sqlite(&unique());
    let results = Results::default();
    let queue = Queue::connect(&patient(&url, "")).await.unwrap();
    let queue = queue.with_hook(results.clone());

    let mut file = rusqlite::Connection::open(url.strip_prefix("sqlite://").unwrap()).unwrap();
    file.busy_timeout(HOUR).unwrap();
    let tx = file.transaction().unwrap();
    for _ in 0..2 {
        store_in(&tx, queue.enqueue(Remind).unique_key("7")).unwrap();
    }
    assert_eq!(results.take(), MIXED[1..]);
}
