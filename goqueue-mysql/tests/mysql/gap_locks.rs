//! An open transaction that has enqueued holds up no other jobs.

use goqueue_conformance::databases::shorthands::{claim, settle};
use goqueue_core::{
    Job, JobOptions, Queue,
    driver::{Inspect, Verdict},
};
use goqueue_mysql::sqlx::Connection;
use serde::{Deserialize, Serialize};

use crate::support::{self, *};

#[tokio::test]
async fn jobs_are_released_in_front_of_an_uncommitted_one() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let mut connection = database.connect().await;
    let begin = match Kind::of_this_binary() {
        Kind::Mysql => "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; BEGIN",
        // At a higher level it does lock the gap; see `scan.sql`.
        Kind::MariaDb => "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN",
    };
    let mut tx = connection.begin_with(begin).await.unwrap();
    let open = queue.enqueue_raw("note", "1").queue("q");
    open.store_in(&mut tx).await.unwrap();
    assert_eq!(driver.purge(&support::queue("q")).await.unwrap(), 0);
    // Splits and merges the pages of the index around the open job, which turns a lock on it into
    // one on the gap. The large settlements also have lists that MariaDB would turn into joins.
    for count in [1_500, 3].repeat(8) {
        push(&driver, (0..count).map(|_| job("q", "x")).collect()).await;
        for verdict in [release(), Verdict::Ack] {
            let mut jobs = Vec::new();
            while jobs.len() < count {
                jobs.extend(claim(&driver, count).await);
            }
            settle(&driver, &jobs, verdict).await;
        }
    }
    assert_eq!(counts(&driver).await, (0, 0, 0, 0));
    tx.commit().await.unwrap();
    assert_eq!(take(&driver, 9).await.len(), 1);
    database.drop().await;
}

#[derive(Serialize, Deserialize)]
struct Import(u32);

impl Job for Import {
    const NAME: &'static str = "import";
    const QUEUE: &'static str = "q";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = Some(format!("{:04}", self.0));
        options
    }
}

/// MariaDB would turn a list of 1,000 keys into a scan of their queue.
#[tokio::test]
async fn a_bulk_of_unique_keys_locks_no_other_key() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await);
    let mut connection = database.connect().await;
    let begin = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; BEGIN";
    for are_duplicates in [false, true] {
        let mut tx = connection.begin_with(begin).await.unwrap();
        let bulk = queue.enqueue_all((0..1_000).map(|n| Import(n * 4)));
        let all = bulk.store_in(&mut tx).await.unwrap();
        assert!(all.iter().all(|job| job.is_duplicate() == are_duplicates));
        for (name, number) in [("a", 1), ("q", 1), ("q", 9_001), ("z", 1)] {
            let other = queue.enqueue(Import(number + u32::from(are_duplicates)));
            let other = tokio::time::timeout(HANG, other.queue(name).into_future());
            assert!(!other.await.unwrap().unwrap().is_duplicate());
        }
        tx.commit().await.unwrap();
    }
    database.drop().await;
}
