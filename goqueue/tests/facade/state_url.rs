//! Schedules, pauses, cancellations and results on SQS, with each other backend as `state.url`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use goqueue::{JobStatus, Schedule, WorkerBuilder, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

use crate::support::{patient, sqlite, sqs, unique, url};

const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "state.double", register = false)]
struct Double(u32);

impl Handler for Double {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<mpsc::UnboundedSender<u32>>()?.send(self.0)?;
        cx.output(&(self.0 * 2))
    }
}

async fn lends_its_store(state: &str) {
    let name = unique();
    let jobs = sqs(&name[8..], false);
    let config = patient(&jobs, &format!("state.url = '{state}'"));
    let client = Queue::connect(&config).await.unwrap();
    let queue = Queue::connect(&config).await.unwrap();
    let (sender, mut runs) = mpsc::unbounded_channel::<u32>();
    let worker = |queue: &Queue| -> WorkerBuilder {
        Worker::builder(queue)
            .only_registered()
            .register::<Double>()
            .queue(&name, 1)
            .state(sender.clone())
    };
    let enqueue = async |number| {
        let enqueued = client
            .enqueue(Double(number))
            .queue(&name)
            .tracked(PATIENCE)
            .await;
        client.job(&name, enqueued.unwrap().id())
    };

    client.pause(&name).await.unwrap();
    let (kept, cancelled) = (enqueue(21).await, enqueue(13).await);
    let report = worker(&queue).build().unwrap().drain().await.unwrap();
    assert_eq!(report.finished, 0);

    cancelled.cancel().await.unwrap();
    client.resume(&name).await.unwrap();
    worker(&queue).build().unwrap().drain().await.unwrap();
    assert_eq!(kept.result::<u32>(PATIENCE).await.unwrap(), 42);
    assert_eq!(cancelled.status().await.unwrap(), JobStatus::Cancelled);
    assert_eq!((runs.try_recv(), runs.len()), (Ok(21), 0));

    let every_second = Schedule::every(Duration::from_secs(1));
    let scheduled = worker(&queue)
        .queue("default", 1)
        .schedule(&name, every_second, |_| Double(7));
    let twice = async {
        assert_eq!([runs.recv().await, runs.recv().await], [Some(7); 2]);
    };
    timeout(PATIENCE, scheduled.build().unwrap().run_until(twice))
        .await
        .unwrap()
        .unwrap();
    client.delete_schedule(&name).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn redis_lends_its_store() {
    lends_its_store(&url("GOQUEUE_TEST_REDIS_URL")).await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn postgres_lends_its_store() {
    lends_its_store(&url("GOQUEUE_TEST_POSTGRES_URL")).await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn mysql_lends_its_store() {
    lends_its_store(&url("GOQUEUE_TEST_MYSQL_URL")).await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn sqlite_lends_its_store() {
    lends_its_store(&sqlite(&unique())).await;
}

#[cfg(feature = "encryption")]
#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_producer_without_keys_is_refused_from_its_first_job() {
    for is_fifo in [false, true] {
        let name = unique();
        let settings = format!("state.url = '{}'", sqlite(&name));
        let config = patient(&sqs(&name[8..], is_fifo), &settings);
        let connect = async || Queue::connect(&config).await.unwrap();
        let first_job = async || connect().await.enqueue(Double(1)).await;
        first_job().await.expect("no program encrypts yet");

        let keys = goqueue::codec::Keys::new("key", [1; 32]);
        let with_keys = connect().await.with_codec(keys);
        with_keys.enqueue(Double(2)).await.unwrap();
        let is_marked = async {
            while !with_keys.requires_encryption().await.unwrap() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(PATIENCE, is_marked).await.unwrap();

        let error = first_job().await.unwrap_err().to_string();
        assert!(error.contains("this one has no keys"), "{error}");
        with_keys.enqueue(Double(3)).await.unwrap();

        with_keys.stop_requiring_encryption().await.unwrap();
        first_job().await.expect("encryption is off again");
    }
}
