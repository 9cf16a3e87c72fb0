//! Enqueueing in a transaction of sqlx, and in that of any other client.

use goqueue_conformance::{
    receipts,
    transactions::{check, enqueue},
};
use goqueue_core::{
    BoxError, Queue, async_trait,
    transaction::{SqlClient, Statement},
};
use goqueue_mysql::sqlx::{self, AssertSqlSafe, Connection, MySqlConnection};

use crate::support::{Database, counts};

type Result<T = ()> = std::result::Result<T, BoxError>;

pub(crate) struct Client<'a>(pub(crate) &'a mut MySqlConnection);

#[async_trait]
impl SqlClient for Client<'_> {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>> {
        let mut query = sqlx::query_scalar(AssertSqlSafe(statement.sql));
        for value in statement.values {
            query = query.bind(value);
        }
        let rows = query.fetch_all(&mut *self.0).await?;
        assert!(statement.returns_rows || rows.is_empty());
        Ok(rows)
    }
}

async fn connect() -> (Database, Queue, MySqlConnection) {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await).with_config(database.config());
    let connection = database.connect().await;
    (database, queue, connection)
}

#[tokio::test]
async fn a_rollback_leaves_no_job_and_a_commit_leaves_each() -> Result {
    for is_native in [true, false] {
        let (database, queue, mut connection) = connect().await;
        check(&queue, async |commit| {
            let mut tx = connection.begin().await?;
            match is_native {
                true => enqueue(&queue, &mut tx).await?,
                false => enqueue(&queue, &mut Client(&mut tx)).await?,
            }
            match commit {
                true => Ok(tx.commit().await?),
                false => Ok(tx.rollback().await?),
            }
        })
        .await?;
        database.drop().await;
    }
    Ok(())
}

/// Fails after this number of statements.
struct Failing<'a>(Client<'a>, usize);

#[async_trait]
impl SqlClient for Failing<'_> {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>> {
        self.1 = self.1.checked_sub(1).ok_or("interrupted")?;
        self.0.run(statement).await
    }
}

#[tokio::test]
async fn a_commit_after_an_interrupted_call_leaves_no_key_without_its_job() -> Result {
    let (database, queue, mut connection) = connect().await;
    let driver = database.driver().await;
    for statements in 0..4 {
        let before = counts(&driver).await.0;
        let job = || {
            queue
                .enqueue_raw("note", "1")
                .queue("q")
                .unique_by(statements)
        };
        let mut tx = connection.begin().await?;
        let failed = job()
            .store_in(&mut Failing(Client(&mut tx), statements))
            .await;
        assert!(failed.unwrap_err().to_string().contains("interrupted"));
        tx.commit().await?;
        job().await?;
        assert!(counts(&driver).await.0 > before, "{statements}");
    }
    database.drop().await;
    Ok(())
}

#[tokio::test]
async fn an_effect_is_due_until_its_receipt_is_committed() -> Result {
    for is_native in [true, false] {
        let (database, queue, mut connection) = connect().await;
        receipts::check(&queue, async |cx, commit| {
            let mut tx = connection.begin().await?;
            let is_due = match is_native {
                true => receipts::claim(cx, &mut tx).await?,
                false => receipts::claim(cx, &mut Client(&mut tx)).await?,
            };
            match commit {
                true => tx.commit().await?,
                false => tx.rollback().await?,
            }
            Ok(is_due)
        })
        .await?;
        database.drop().await;
    }
    Ok(())
}

#[tokio::test]
async fn a_caller_needs_no_access_to_the_locks_of_groups() -> Result {
    let (database, queue, _) = connect().await;
    let name = &database.name;
    let user = format!("u{}", &name[8..28]);
    // An anonymous user of `localhost` would take precedence over a named user of any host.
    let users = format!("{user}@localhost, {user}@'%'");
    database.run(&format!("CREATE USER {users}")).await;
    for table in ["jobs", "unique_keys", "lanes", "lane_jobs"] {
        let grant =
            format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {name}.goqueue_{table} TO {users}");
        database.run(&grant).await;
    }
    let mut connection = MySqlConnection::connect_with(&database.options().username(&user)).await?;
    let job = |key: &str| {
        queue
            .enqueue_raw("note", "1")
            .queue("q")
            .unique_key(key)
            .unique_until_started()
    };
    let mut tx = connection.begin().await?;
    job("native").store_in(&mut tx).await?;
    job("client").store_in(&mut Client(&mut tx)).await?;
    tx.commit().await?;
    assert_eq!(counts(&database.driver().await).await.0, 2);
    database.run(&format!("DROP USER {users}")).await;
    database.drop().await;
    Ok(())
}
