//! Tests each file `with_*.rs` on each of its databases. `docs/src/sql-clients.md` shows these files.

#![cfg(test)]
#![deny(warnings)]

mod application;
mod database;
#[path = "../../../goqueue-conformance/src/receipts.rs"]
mod receipts;
#[path = "../../../goqueue-conformance/src/transactions.rs"]
mod transactions;
mod with_diesel_async;
mod with_sea_orm;
mod with_sqlx;
mod with_tokio_postgres;

use database::{Database, Ping, Result};
use transactions::{check, enqueue};

/// Tests the `Tx` and the `example` in scope with an async client.
macro_rules! test_client {
    ($database:ident, $db:expr, $begin:ident) => {{
        let queue = &$database.queue;
        check(queue, async |commit| {
            let mut tx = $db.$begin().await?;
            enqueue(queue, &mut Tx(&mut tx)).await?;
            Ok(if commit {
                tx.commit().await?
            } else {
                tx.rollback().await?
            })
        })
        .await?;
        receipts::check(queue, async |cx, commit| {
            let mut tx = $db.$begin().await?;
            let is_due = receipts::claim(cx, &mut Tx(&mut tx)).await?;
            match commit {
                true => tx.commit().await?,
                false => tx.rollback().await?,
            }
            Ok(is_due)
        })
        .await?;
        example($db, queue, Ping).await?;
        $database.has_one_ping().await
    }};
}

#[tokio::test]
async fn sqlx_0_9_sqlite() -> Result {
    use with_sqlx::{Tx, example};
    let database = Database::sqlite().await?;
    let db = sqlx::SqlitePool::connect(&database.url).await?;
    test_client!(database, &db, begin)
}

#[tokio::test]
async fn tokio_postgres() -> Result {
    use with_tokio_postgres::{Tx, example};
    let database = Database::postgres().await?;
    let (mut db, connection) =
        tokio_postgres::connect(&database.url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    test_client!(database, &mut db, transaction)
}

async fn sea_orm(database: Database) -> Result {
    use sea_orm::TransactionTrait;
    use with_sea_orm::{Tx, example};
    let db = sea_orm::Database::connect(&database.url).await?;
    test_client!(database, &db, begin)
}

#[tokio::test]
async fn sea_orm_postgres() -> Result {
    sea_orm(Database::postgres().await?).await
}

#[tokio::test]
async fn sea_orm_mysql() -> Result {
    sea_orm(Database::mysql().await?).await
}

#[tokio::test]
async fn sea_orm_sqlite() -> Result {
    sea_orm(Database::sqlite().await?).await
}

#[tokio::test]
async fn diesel_async_postgres() -> Result {
    use diesel_async::{AsyncConnection, AsyncPgConnection, SimpleAsyncConnection};
    use with_diesel_async::{Tx, example};
    let database = Database::postgres().await?;
    let (queue, mut db) = (
        &database.queue,
        AsyncPgConnection::establish(&database.url).await?,
    );
    let end = |commit| if commit { "COMMIT" } else { "ROLLBACK" };
    check(queue, async |commit| {
        db.batch_execute("BEGIN").await?;
        enqueue(queue, &mut Tx(&mut db)).await?;
        Ok(db.batch_execute(end(commit)).await?)
    })
    .await?;
    receipts::check(queue, async |cx, commit| {
        db.batch_execute("BEGIN").await?;
        let is_due = receipts::claim(cx, &mut Tx(&mut db)).await?;
        db.batch_execute(end(commit)).await?;
        Ok(is_due)
    })
    .await?;
    example(&mut db, queue, Ping).await?;
    database.has_one_ping().await
}

macro_rules! sqlx_0_8 {
    ($test:ident, $kind:ident, $db:ident) => {
        mod $test {
            use super::*;
            use sqlx08::{self as sqlx, $db as Db};
            include!("with_sqlx_0_8.rs");

            #[tokio::test]
            async fn test() -> Result {
                let database = Database::$kind().await?;
                let db = sqlx::Pool::<Db>::connect(&database.url).await?;
                test_client!(database, &db, begin)
            }
        }
    };
}

sqlx_0_8!(sqlx_0_8_postgres, postgres, Postgres);
sqlx_0_8!(sqlx_0_8_mysql, mysql, MySql);
sqlx_0_8!(sqlx_0_8_sqlite, sqlite, Sqlite);

macro_rules! diesel {
    ($test:ident, $kind:ident, $db:ident, $setup:literal) => {
        mod $test {
            use super::*;
            use diesel::{connection::SimpleConnection, result::Error, $db as Db};
            use tokio::task::block_in_place;
            include!("with_diesel.rs");

            #[tokio::test(flavor = "multi_thread")]
            async fn test() -> Result {
                let database = Database::$kind().await?;
                let (queue, mut db) = (&database.queue, Db::establish(&database.url)?);
                db.batch_execute($setup)?;
                check(queue, async |commit| {
                    let ended = db.transaction(|tx| {
                        let enqueued = async { enqueue(queue, &mut Tx(tx)).await };
                        block_in_place(|| Handle::current().block_on(enqueued)).unwrap();
                        commit.then_some(()).ok_or(Error::RollbackTransaction)
                    });
                    assert_eq!(ended.is_ok(), commit, "{ended:?}");
                    Ok(())
                })
                .await?;
                receipts::check(queue, async |cx, commit| {
                    let mut is_due = false;
                    let ended = db.transaction(|tx| {
                        let claimed = async { receipts::claim(cx, &mut Tx(tx)).await };
                        is_due = block_in_place(|| Handle::current().block_on(claimed)).unwrap();
                        commit.then_some(()).ok_or(Error::RollbackTransaction)
                    });
                    assert_eq!(ended.is_ok(), commit, "{ended:?}");
                    Ok(is_due)
                })
                .await?;
                block_in_place(|| example(&mut db, queue, Ping))?;
                database.has_one_ping().await
            }
        }
    };
}

diesel!(diesel_postgres, postgres, PgConnection, "SELECT 1");
diesel!(
    diesel_sqlite,
    sqlite,
    SqliteConnection,
    "PRAGMA busy_timeout = 60000"
);
