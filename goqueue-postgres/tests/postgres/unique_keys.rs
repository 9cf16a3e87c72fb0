//! Unique keys whose holder a statement cannot see.

use std::time::Duration;

use crate::{support::*, transactions::Note};
use goqueue_core::{
    Queue,
    driver::{Driver, PushOutcome, Verdict},
};
use goqueue_postgres::sqlx::{Connection, Executor};

#[tokio::test]
async fn a_hold_that_began_after_the_snapshot_allows_no_second_job() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(driver.clone());
    let mut connection = database.connection().await;
    for begin in [
        "BEGIN",
        "BEGIN ISOLATION LEVEL REPEATABLE READ",
        "BEGIN ISOLATION LEVEL SERIALIZABLE",
    ] {
        for has_hold in [false, true] {
            let key = format!("{begin}{has_hold}").replace(' ', "-");
            let mut tx = connection.begin_with(begin).await.unwrap();
            tx.execute("SELECT 1").await.unwrap();
            push(&driver, vec![unique(&key, LEASE)]).await;
            settle(&driver, &take(&driver, 1).await, Verdict::Ack).await;
            let mut again = queue
                .enqueue_in(&mut tx, Note("again".into()))
                .queue("q")
                .unique_key(&key);
            if has_hold {
                again = again.unique_for(LEASE);
            }
            match again.await {
                Ok(enqueued) => assert!(enqueued.is_duplicate(), "{key}"),
                Err(error) => assert!(begin != "BEGIN" && error.is_transient(), "{key}: {error}"),
            }
            tx.commit().await.unwrap();
            assert!(take(&driver, 1).await.is_empty(), "{key}");
        }
    }
    database.drop().await;
}

#[tokio::test]
async fn a_hold_that_began_while_a_push_waited_allows_no_second_job() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut other = database.connection().await;
    let take_key =
        "BEGIN; INSERT INTO goqueue_jobs (queue, body, unique_key) VALUES ('q', '', 'a')";
    other.execute(take_key).await.unwrap();
    let holders = vec![unique("b", LEASE), unique("c", LEASE)];
    let ids = [holders[0].id, holders[1].id];
    let waits = driver.push(vec![
        unique("a", LEASE),
        unique("b", LEASE),
        unique("c", Duration::ZERO),
    ]);
    let meanwhile = async {
        database.until_blocked_by(&mut other).await;
        push(&driver, holders).await;
        settle(&driver, &take(&driver, 2).await, Verdict::Ack).await;
        other.execute("ROLLBACK").await.unwrap();
    };
    let outcomes = tokio::join!(waits, meanwhile).0.unwrap();
    let [
        PushOutcome::Stored,
        PushOutcome::Duplicate(b),
        PushOutcome::Duplicate(c),
    ] = outcomes[..]
    else {
        panic!("{outcomes:?}")
    };
    assert_eq!([b, c], ids);
    assert_eq!(take(&driver, 9).await.len(), 1);
    database.drop().await;
}
