//! Unique keys whose holder is the job itself, or whose locks are missing.

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    Queue,
    driver::{Driver, Selection},
};
use goqueue_mysql::sqlx::Connection;

#[tokio::test]
async fn a_dead_letter_is_not_requeued_while_the_same_job_is_live() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let job = unique("k", Duration::ZERO);
    push(&driver, vec![job.clone()]).await;
    end(&driver, &take(&driver, 1).await[0], dead()).await;
    push(&driver, vec![job]).await;
    let inspect = driver.inspect().unwrap();
    assert_eq!(
        inspect
            .requeue_dead(&queue("q"), Selection::All)
            .await
            .unwrap(),
        0
    );
    ack(&driver, &take(&driver, 1).await[0]).await;
    assert_eq!(
        inspect
            .requeue_dead(&queue("q"), Selection::All)
            .await
            .unwrap(),
        1
    );
    database.drop().await;
}

#[tokio::test]
async fn transactions_in_a_row_store_one_job_after_the_tables_were_emptied() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await);
    let job = || queue.enqueue_raw("sync", "1").queue("q");
    let job = || job().unique_key("k").unique_until_started();
    let (mut first, mut second) = (database.connect().await, database.connect().await);
    for level in [
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN",
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; BEGIN",
    ] {
        database
            .run(
                "DELETE FROM goqueue_jobs; DELETE FROM goqueue_lane_jobs; DELETE FROM goqueue_unique_keys;
                TRUNCATE goqueue_group_locks",
            )
            .await;
        for is_duplicate in [false, true, true] {
            let mut tx = first.begin_with(level).await.unwrap();
            let enqueued = job().store_in(&mut tx).await.unwrap();
            assert_eq!(enqueued.is_duplicate(), is_duplicate, "{level}");
            tx.commit().await.unwrap();
        }
        // A call starts the repair again if the server has given up waiting for a transaction.
        until("the locks are back", async || {
            let mut tx = first.begin_with(level).await.unwrap();
            job().store_in(&mut tx).await.unwrap();
            tx.commit().await.unwrap();
            database
                .number("SELECT COUNT(*) FROM goqueue_group_locks")
                .await
                == 256
        })
        .await;
        let mut open = first.begin_with(level).await.unwrap();
        assert!(job().store_in(&mut open).await.unwrap().is_duplicate());
        let mut other = second.begin_with(level).await.unwrap();
        assert!(!job().store_in(&mut other).await.unwrap().is_duplicate());
        other.commit().await.unwrap();
        open.commit().await.unwrap();
    }
    database.drop().await;
}
