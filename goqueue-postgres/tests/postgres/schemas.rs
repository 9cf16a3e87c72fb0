//! Tables in other schemas than the first one of the search path.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::{support::*, transactions::Note};
use goqueue_core::{
    Config, Queue,
    driver::{self, Verdict},
};
use goqueue_postgres::{PostgresDriver, sqlx::Connection};

const VERSION_3: &str = concat!(
    include_str!("../../migrations/0001_jobs.sql"),
    include_str!("../../migrations/0002_records.sql"),
    include_str!("../../migrations/0003_unblock.sql")
);

/// Runs jobs that need both functions.
async fn run_jobs_with_keys(config: &Config, key: &str) {
    let driver = PostgresDriver::connect(config).await.unwrap();
    push(
        &driver,
        vec![ordered(key, "1"), ordered(key, "2"), unique(key, LEASE)],
    )
    .await;
    for expected in [&["1", "unique"][..], &["2"]] {
        let jobs = take(&driver, 9).await;
        assert_eq!(bodies_of(&jobs), expected);
        settle(&driver, &jobs, Verdict::Ack).await;
    }
}

#[tokio::test]
async fn functions_find_tables_that_another_role_has_created_or_renamed() {
    let mut database = Database::new().await;
    let shop = database.schema.clone().unwrap();
    let create = format!(
        "CREATE ROLE {shop}; ALTER SCHEMA {shop} OWNER TO {shop}; SET ROLE {shop};
         SET search_path = \"$user\", public; {VERSION_3}"
    );
    database.run(&create).await;
    run_jobs_with_keys(&database.config(), "before").await;
    database
        .run(&format!("ALTER SCHEMA {shop} RENAME TO {shop}_new"))
        .await;
    database.schema = Some(format!("{shop}_new"));
    run_jobs_with_keys(&database.config(), "after").await;
    database.drop().await;
    database.run(&format!("DROP ROLE {shop}")).await;
}

#[tokio::test]
async fn tables_later_in_the_search_path_cause_a_warning_unless_a_schema_is_set() {
    let database = Database::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await;
    database.run(VERSION_3).await;
    let path = format!(
        "CREATE SCHEMA shop; ALTER DATABASE {} SET search_path = shop, public",
        database.name
    );
    database.run(&path).await;
    let warning = async |config: &Config| {
        let mut findings = driver::diagnose(config).await.unwrap().into_iter();
        findings
            .find(|one| one.check == "search path")
            .map(|one| one.found)
    };
    assert!(
        warning(&database.config())
            .await
            .unwrap()
            .contains("in schema `public`")
    );
    // Migrates the tables where they are.
    let other = database.driver().await;
    run_jobs_with_keys(&database.config_with("schema = 'public'"), "k").await;
    push(&other, vec![job("of the other program")]).await;

    let mut connection = database.connection().await;
    for settings in ["schema = 'New-1'", "schema = 'new_2'\npooler = true"] {
        let config = database.config_with(settings);
        run_jobs_with_keys(&config, "k").await;
        assert_eq!(warning(&config).await, None);
        let driver = PostgresDriver::connect(&config).await.unwrap();
        let queue = Queue::new(driver.clone());
        let mut tx = connection.begin().await.unwrap();
        queue
            .enqueue_in(&mut tx, Note("plain".into()))
            .queue("q")
            .await
            .unwrap();
        for is_duplicate in [false, true] {
            let note = queue.enqueue_in(&mut tx, Note("unique".into())).queue("q");
            assert_eq!(
                note.unique_key("u").await.unwrap().is_duplicate(),
                is_duplicate
            );
        }
        let path = goqueue_postgres::sqlx::query_scalar::<_, String>("SHOW search_path");
        assert_eq!(path.fetch_one(&mut *tx).await.unwrap(), "shop, public");
        tx.commit().await.unwrap();
        assert_eq!(take(&driver, 9).await.len(), 2);
    }
    assert_eq!(take(&other, 9).await.len(), 1);
    database.drop().await;
}
