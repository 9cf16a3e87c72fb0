//! Enqueueing through the `SqlClient` of a program.

use goqueue_core::{
    BoxError, Queue, async_trait,
    transaction::{SqlClient, Statement},
};

use super::{Database, shorthands::*};

async fn queue_in<D: Database>(database: &D) -> Queue {
    Queue::new(D::driver(&database.config()).await).with_config(database.config())
}

pub async fn a_large_job_arrives_whole<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;
    let mut connection = database.connection().await;
    let text = format!("{:?}", "é".repeat(150_000));

    D::execute(&mut connection, "BEGIN").await;
    let job = queue.enqueue_raw("note", &*text).queue("q");
    job.store_in(&mut D::client(&mut connection)).await.unwrap();
    D::execute(&mut connection, "COMMIT").await;

    let driver = D::driver(&database.config()).await;
    assert!(bodies_of(&take(&driver, 1).await)[0].contains(&text));
    database.remove().await;
}

struct WithoutRows;

#[async_trait]
impl SqlClient for WithoutRows {
    async fn run(&mut self, _: Statement) -> Result<Vec<String>, BoxError> {
        Ok(Vec::new())
    }
}

pub async fn a_client_that_drops_the_rows_gets_an_error<D: Database>() {
    let database = D::create().await;
    let queue = queue_in(&database).await;

    let job = queue.enqueue_raw("note", "1").unique_key("k");
    let error = job
        .store_in(&mut WithoutRows)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("expected one row per unique key"), "{error}");

    database.remove().await;
}
