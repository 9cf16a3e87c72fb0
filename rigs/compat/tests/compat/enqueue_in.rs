//! `enqueue_in` compiles beside the prelude with all drivers.

use goqueue::{
    Error, QueueName,
    mysql::sqlx::{Connection, MySql, MySqlConnection, PgConnection, Transaction},
    prelude::*,
    sqlite::rusqlite,
};
use goqueue_compat::{Backend, Store, scenario::Result};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(register = false)]
struct Ping;

async fn connect(backend: Backend) -> Result<(Store, Queue)> {
    let store = Store::new(backend).await?;
    let queue = Queue::connect(&Config::from_toml(&store.settings())?).await?;
    Ok((store, queue))
}

async fn count(queue: &Queue) -> Result<u64> {
    Ok(queue
        .inspect()?
        .stats(&QueueName::new(Ping::QUEUE)?)
        .await?
        .ready)
}

/// Enqueues two jobs.
async fn borrowed(queue: &Queue, mut tx: &mut Transaction<'_, MySql>) -> goqueue::Result<()> {
    queue.enqueue_in(tx, Ping).await?;
    queue.enqueue_in(&mut tx, Ping).await.map(drop)
}

fn is_send<F: Send>(future: F) -> F {
    future
}

#[tokio::test]
async fn on_mysql() -> Result {
    let (_store, queue) = connect(Backend::Mysql).await?;
    let mut connection = MySqlConnection::connect(queue.config().driver.expose()).await?;
    let mut tx = connection.begin().await?;
    is_send(borrowed(&queue, &mut tx)).await?;
    let tx = tokio::sync::Mutex::new(tx);
    queue.enqueue_in(&mut tx.lock().await, Ping).await?;
    tx.into_inner().commit().await?;
    assert_eq!(count(&queue).await?, 3);
    Ok(())
}

#[tokio::test]
async fn on_postgres() -> Result {
    let (_store, queue) = connect(Backend::Postgres).await?;
    let mut connection = PgConnection::connect(queue.config().driver.expose()).await?;
    let mut tx = connection.begin().await?;
    queue.enqueue_in(&mut tx, Ping).await?;
    let (_file, elsewhere) = connect(Backend::Sqlite).await?;
    let refused = elsewhere.enqueue_in(&mut tx, Ping).await;
    assert!(
        matches!(refused, Err(Error::Unsupported { .. })),
        "{refused:?}"
    );
    tx.commit().await?;
    assert_eq!(count(&queue).await?, 1);
    Ok(())
}

#[tokio::test]
async fn on_sqlite() -> Result {
    let (_store, queue) = connect(Backend::Sqlite).await?;
    let file = queue
        .config()
        .driver
        .expose()
        .trim_start_matches("sqlite://");
    let mut connection = rusqlite::Connection::open(file)?;
    let tx = connection.transaction()?;
    goqueue::sqlite::store_in(&tx, queue.enqueue(Ping))?;
    tx.commit()?;
    assert_eq!(count(&queue).await?, 1);
    Ok(())
}
