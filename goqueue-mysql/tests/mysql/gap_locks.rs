//! An open transaction that has enqueued holds up no settlement of other jobs.

use goqueue_conformance::databases::shorthands::{claim, settle};
use goqueue_core::{
    Queue,
    driver::{Inspect, Verdict},
};
use goqueue_mysql::sqlx::Connection;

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
    // Splits and merges the pages of the index around the open job, which turns a lock on it into one on the gap.
    // The large settlements also have lists that MariaDB would turn into joins.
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
