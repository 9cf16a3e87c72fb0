//! Tables of other versions, restored ones, and rows that were written by hand.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{
    QueueName,
    driver::{JobState, PageRequest, migrate},
};
use goqueue_sqlite::{SqliteDriver, rusqlite::Connection};

use crate::{
    file::{Noop, drain, problems},
    support::Folder,
};

const MIGRATIONS: [&str; 6] = [
    include_str!("../../migrations/0001_jobs.sql"),
    include_str!("../../migrations/0002_records.sql"),
    include_str!("../../migrations/0003_format.sql"),
    include_str!("../../migrations/0004_ids.sql"),
    include_str!("../../migrations/0005_routes.sql"),
    include_str!("../../migrations/0006_finished.sql"),
];

const INSERT_LONG_ID: &str =
    "INSERT INTO goqueue_jobs (queue, visible_after, token, attempt, id, body)
    VALUES ('default', 0, 0, 0, zeroblob(36), CAST('by hand' AS BLOB))";

/// Creates the tables of a version, and changes them.
fn tables(version: usize, change: &str) -> (Folder, Connection) {
    let folder = Folder::new();
    let connection = Connection::open(folder.file()).unwrap();
    let migrations = MIGRATIONS[..version].concat();
    connection
        .execute_batch(&format!("BEGIN; {migrations} {change}; COMMIT"))
        .unwrap();
    (folder, connection)
}

fn newer(oldest_reader: u32) -> String {
    format!(
        "ALTER TABLE goqueue_jobs ADD COLUMN color TEXT;
        DROP VIEW goqueue_format;
        CREATE VIEW goqueue_format AS SELECT 99 AS version, {oldest_reader} AS oldest_reader"
    )
}

/// Returns the number that programs of version 2 compare with theirs.
fn stored_version(connection: &Connection) -> u32 {
    let version = "SELECT version FROM goqueue_schema";
    connection.query_row(version, [], |row| row.get(0)).unwrap()
}

async fn runs_a_job(folder: &Folder) {
    let queue = folder.queue().await;
    queue.enqueue(Noop).await.unwrap();
    assert_eq!(drain(&queue).await, 1);
    assert_eq!(problems(&folder.config()).await, [""; 0]);
}

#[tokio::test]
async fn additions_do_not_lock_out_programs_of_version_2() {
    for version in [0, 2] {
        let (folder, connection) = tables(version, "");
        runs_a_job(&folder).await;
        assert_eq!(stored_version(&connection), 2);
    }
}

#[tokio::test]
async fn newer_tables_are_used_if_they_allow_it() {
    let (folder, _) = tables(MIGRATIONS.len(), &newer(3));
    runs_a_job(&folder).await;
    let change = migrate(&folder.config()).await.unwrap();
    assert_eq!((change.from, change.to), (99, 99));

    let (folder, _) = tables(MIGRATIONS.len(), &newer(98));
    let error = SqliteDriver::connect(&folder.config()).await.unwrap_err();
    assert!(error.to_string().contains("knows schema 98"), "{error}");
}

#[tokio::test]
async fn a_dump_without_data_is_repaired() {
    for version in 1..=MIGRATIONS.len() {
        let (folder, connection) = tables(version, "DELETE FROM goqueue_schema");
        runs_a_job(&folder).await;
        assert_eq!(stored_version(&connection), 2);
    }
}

#[tokio::test]
async fn a_dump_of_some_tables_is_named_as_the_cause() {
    let (folder, _) = tables(2, "DROP TABLE goqueue_schema");
    let error = SqliteDriver::connect(&folder.config()).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("already exists; the `goqueue_` tables are incomplete"),
        "{error}"
    );
}

#[tokio::test]
async fn an_invalid_id_is_refused() {
    let (folder, connection) = tables(0, "");
    let queue = folder.queue().await;
    queue.enqueue(Noop).await.unwrap();
    for change in [INSERT_LONG_ID, "UPDATE goqueue_jobs SET id = x'01'"] {
        let error = connection.execute(change, []).unwrap_err();
        assert!(error.to_string().contains("16 bytes"), "{error}");
    }
    assert_eq!(drain(&queue).await, 1);
}

#[tokio::test]
async fn an_invalid_id_in_an_older_file_dies_alone() {
    let (folder, _) = tables(2, INSERT_LONG_ID);
    let found = problems(&folder.config()).await.concat();
    assert!(found.contains("16 bytes"), "{found}");
    runs_a_job(&folder).await;
    let (queue, name) = (folder.queue().await, QueueName::new("default").unwrap());
    let dead = queue
        .inspect()
        .unwrap()
        .dead_letters(&name, PageRequest::first(9));
    assert_eq!(dead.await.unwrap().items[0].body, "by hand");
}

#[tokio::test]
async fn odd_values_fail_no_claim_and_no_list() {
    let (folder, _) = tables(
        3,
        "INSERT INTO goqueue_queues VALUES ('no name');
        INSERT INTO goqueue_jobs (queue, visible_after, token, attempt, lost, id, last_error, body)
        VALUES ('default', 0, 0, -1, -1, randomblob(16), CAST(x'ff' AS TEXT), x''),
            ('default', 0, 0, 9223372036854775807, 0, randomblob(16), NULL, x'')",
    );
    let (queue, name) = (folder.queue().await, QueueName::new("default").unwrap());
    queue.enqueue(Noop).await.unwrap();
    let inspect = queue.inspect().unwrap();
    assert_eq!(inspect.queues().await.unwrap().len(), 1);
    let ready = inspect.peek(&name, JobState::Ready, PageRequest::first(9));
    assert_eq!(ready.await.unwrap().items.len(), 3);
    assert_eq!(drain(&queue).await, 3);
    let dead = inspect.dead_letters(&name, PageRequest::first(9));
    assert_eq!(dead.await.unwrap().items.len(), 2);
}
