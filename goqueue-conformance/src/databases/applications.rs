//! An application that runs the migrations itself, and whose tests share one queue.

use std::thread;

use goqueue_core::{
    Job, JobContext, JobResult, Queue, Worker,
    driver::{self, FindingStatus},
};
use goqueue_memory::testing::QueueExt;
use serde::{Deserialize, Serialize};
use tokio::{runtime::Builder, task::spawn_blocking};

use super::{Database, shorthands::LEASE};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Ship(u32);

impl Job for Ship {
    const NAME: &'static str = "ship";
}

pub async fn the_printed_statements_create_the_current_tables<D: Database>() {
    let database = D::create().await;
    let (config, mut connection) = (database.config(), database.connection().await);
    D::execute(
        &mut connection,
        driver::migration_sql(&config, 0).unwrap().leak(),
    )
    .await;
    let findings = driver::diagnose(&config).await.unwrap();
    let is_missing = |fix: &String| fix.contains("goqueue migrate");
    let missing = findings
        .iter()
        .find(|one| one.status != FindingStatus::Good && one.fix.iter().any(is_missing));
    assert!(missing.is_none(), "{missing:?}");
    let change = driver::migrate(&config).await.unwrap();
    assert_eq!(change.from, change.to);
    // Nothing is left to do after the current version.
    D::execute(
        &mut connection,
        driver::migration_sql(&config, change.to).unwrap().leak(),
    )
    .await;

    let queue = Queue::new(D::driver(&config).await).with_config(config);
    D::execute(&mut connection, "BEGIN").await;
    queue
        .enqueue(Ship(7))
        .store_in(&mut D::client(&mut connection))
        .await
        .unwrap();
    assert_eq!(queue.enqueued::<Ship>().await, []);
    D::execute(&mut connection, "COMMIT").await;
    queue.assert_enqueued(|job: &Ship| job.0 == 7).await;
    database.remove().await;
}

/// Runs a future as `#[tokio::test]` does.
fn in_test<T>(test: impl Future<Output = T>) -> T {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(test)
}

pub async fn one_queue_serves_runtimes_that_come_and_go<D: Database>() {
    let database = D::create().await;
    let config = database.config();
    let tests = move || {
        let queue = Queue::new(in_test(D::driver(&config))).with_config(config);
        let test = async |number: u32| {
            let name = format!("q{number}");
            queue.enqueue(Ship(number)).queue(&name).await.unwrap();
            let worker = Worker::builder(&queue)
                .only_registered()
                .queue(name, 1)
                .lease(LEASE);
            let worker = worker.handle(|_: Ship, _: JobContext| async { JobResult::Ok(()) });
            assert_eq!(worker.build().unwrap().drain().await.unwrap().finished, 1);
        };
        thread::scope(|scope| {
            for first in [0, 100, 200, 300, 400, 500] {
                scope.spawn(move || (first..first + 4).for_each(|number| in_test(test(number))));
            }
        });
    };
    spawn_blocking(tests).await.unwrap();
    database.remove().await;
}
