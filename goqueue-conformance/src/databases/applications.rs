//! An application that runs the migrations itself.

use goqueue_core::{
    Job, Queue,
    driver::{self, FindingStatus},
};
use goqueue_memory::testing::QueueExt;
use serde::{Deserialize, Serialize};

use super::Database;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Ship(u32);

impl Job for Ship {
    const NAME: &'static str = "ship";
}

pub async fn the_printed_statements_create_the_current_tables<D: Database>() {
    let database = D::create().await;
    let config = database.config();
    let mut connection = database.connection().await;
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
