//! The program's own transactions in unusual states: broken, ended, nested or with unusual
//! settings.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_core::{Enqueued, Job, Queue, driver::Driver};
use goqueue_log::{Log, NewMessage};
use goqueue_mysql::{
    MysqlDriver,
    log::{MysqlLog, PublishIn},
    sqlx::{self, Acquire, AssertSqlSafe, Executor, MySql, MySqlPool, Transaction},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

#[derive(Serialize, Deserialize)]
struct Note(String);

impl Job for Note {
    const NAME: &'static str = "note";
    const QUEUE: &'static str = "q";
}

fn note() -> Note {
    Note("x".into())
}

struct Shop {
    database: Database,
    driver: MysqlDriver,
    queue: Queue,
    pool: MySqlPool,
}

impl Shop {
    async fn open() -> Self {
        let database = Database::new().await;
        database
            .run("CREATE TABLE orders (id BIGINT PRIMARY KEY, n INT) ENGINE=InnoDB")
            .await;
        database
            .run("INSERT INTO orders VALUES (1, 0), (2, 0)")
            .await;
        let driver = database.driver().await;
        Self {
            queue: Queue::new(driver.clone()),
            driver,
            pool: database.pool().await,
            database,
        }
    }

    async fn close(self) {
        self.pool.close().await;
        self.database.drop().await;
    }
}

async fn run(tx: &mut Transaction<'_, MySql>, text: &str) -> Result<(), sqlx::Error> {
    tx.execute(sqlx::raw_sql(AssertSqlSafe(text.to_owned())))
        .await?;
    Ok(())
}

async fn id(tx: &mut Transaction<'_, MySql>) -> u64 {
    let id = sqlx::query_scalar("SELECT CAST(CONNECTION_ID() AS UNSIGNED)");
    id.fetch_one(&mut **tx).await.unwrap()
}

/// Makes the server roll back a transaction after a deadlock, without the program noticing.
async fn undone<'a>(shop: &'a Shop) -> Transaction<'a, MySql> {
    let mut tx = shop.pool.begin().await.unwrap();
    let mut other = shop.pool.begin().await.unwrap();
    run(&mut tx, "UPDATE orders SET n = 1 WHERE id = 1")
        .await
        .unwrap();
    // The server rolls back the transaction with fewer changes.
    run(
        &mut other,
        "INSERT INTO orders VALUES (3, 0), (4, 0), (5, 0)",
    )
    .await
    .unwrap();
    run(&mut other, "UPDATE orders SET n = 1 WHERE id = 2")
        .await
        .unwrap();
    let (first, second) = tokio::join!(
        run(&mut tx, "UPDATE orders SET n = 1 WHERE id = 2"),
        run(&mut other, "UPDATE orders SET n = 1 WHERE id = 1"),
    );
    assert!(first.is_err() && second.is_ok(), "{first:?} {second:?}");
    other.rollback().await.unwrap();
    tx
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_the_server_has_undone_takes_no_job_and_no_message() {
    let shop = Shop::open().await;
    let mut tx = undone(&shop).await;
    let refused = shop.queue.enqueue_in(&mut tx, note()).await.unwrap_err();
    assert!(refused.to_string().contains("no longer open"), "{refused}");
    tx.rollback().await.unwrap();
    assert_eq!(counts(&shop.driver).await, (0, 0, 0, 0));

    let log = Log::new(MysqlLog::beside(&shop.driver));
    let mut tx = undone(&shop).await;
    let message = NewMessage::new("1", "{}", "p");
    let refused = log.publish_in(&mut tx, "orders", [message]).await;
    let refused = refused.unwrap_err();
    assert!(refused.to_string().contains("no longer open"), "{refused}");
    drop(tx);
    let stored = "SELECT COUNT(*) FROM goqueue_queue_messages";
    assert_eq!(shop.database.number(stored).await, 0);
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_on_a_killed_connection_is_worth_another_try() {
    let shop = Shop::open().await;
    let mut tx = shop.pool.begin().await.unwrap();
    let killed = format!("KILL {}", id(&mut tx).await);
    shop.database.run(&killed).await;
    let job = shop.queue.enqueue_in(&mut tx, note()).unique_key("k");
    let error = timeout(HANG, async { job.await }).await;
    let error = error.unwrap().unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert!(tx.commit().await.is_err());
    let mut tx = shop.pool.begin().await.unwrap();
    let job = shop.queue.enqueue_in(&mut tx, note()).unique_key("k");
    assert!(matches!(job.await.unwrap(), Enqueued::Stored(_)));
    tx.commit().await.unwrap();
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_transaction_is_refused_for_good() {
    let shop = Shop::open().await;
    let mut tx = shop
        .pool
        .begin_with("START TRANSACTION READ ONLY")
        .await
        .unwrap();
    let error = shop.queue.enqueue_in(&mut tx, note()).await.unwrap_err();
    assert!(!error.is_transient(), "{error}");
    assert!(error.to_string().contains("READ ONLY"), "{error}");
    tx.commit().await.unwrap();
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nested_transaction_takes_its_jobs_along() {
    let shop = Shop::open().await;
    let mut tx = shop.pool.begin().await.unwrap();
    let mut inner = tx.begin().await.unwrap();
    let job = shop.queue.enqueue_in(&mut inner, note()).unique_key("k");
    job.ordering_key("o").await.unwrap();
    inner.rollback().await.unwrap();
    let mut inner = tx.begin().await.unwrap();
    let job = shop.queue.enqueue_in(&mut inner, note()).unique_key("k");
    assert!(!job.await.unwrap().is_duplicate());
    inner.commit().await.unwrap();
    tx.commit().await.unwrap();
    for job in take(&shop.driver, 9).await {
        ack(&shop.driver, &job).await;
    }
    shop.database.is_empty().await;
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_setting_of_the_session_changes_a_job() {
    let shop = Shop::open().await;
    let text = "it's \\ \"quoted\" ü \u{1F600}\n";
    for setting in [
        "sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES,TRADITIONAL'",
        "sql_mode = ''",
        "sql_safe_updates = 1",
        "time_zone = '+13:00'",
        "character_set_client = latin1, character_set_connection = latin1",
        "auto_increment_increment = 7",
    ] {
        let mut connection = shop.pool.acquire().await.unwrap().detach();
        let set = format!("SET SESSION {setting}");
        connection
            .execute(sqlx::raw_sql(AssertSqlSafe(set)))
            .await
            .unwrap();
        let mut tx = sqlx::Connection::begin(&mut connection).await.unwrap();
        let job = shop.queue.enqueue_in(&mut tx, Note(text.into()));
        job.unique_key("ü'").ordering_key("\\").await.unwrap();
        tx.commit().await.unwrap();
        let jobs = take(&shop.driver, 9).await;
        assert_eq!(jobs.len(), 1, "{setting}");
        let expected = serde_json::to_string(text).unwrap();
        assert!(bodies_of(&jobs)[0].contains(&expected), "{setting}");
        ack(&shop.driver, &jobs[0]).await;
    }
    shop.database.is_empty().await;
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_job_fits_into_a_transaction() {
    let server = Server::with(&["--max-allowed-packet=1M"]).await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    let (queue, pool) = (Queue::new(driver.clone()), database.pool().await);
    let text = "x".repeat(driver.capabilities().max_payload - 1_000);
    let mut tx = pool.begin().await.unwrap();
    queue.enqueue_in(&mut tx, Note(text.clone())).await.unwrap();
    tx.commit().await.unwrap();
    assert!(bodies(&driver, 1).await[0].contains(&text));
}
