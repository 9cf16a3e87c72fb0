//! The URLs of psql and sqlx.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_postgres::PostgresDriver;
use sqlx::{Connection, PgConnection};

use crate::support::{Database, Server, address_of, config_of, job, push};

#[tokio::test]
async fn the_options_of_a_database_url_are_applied_or_skipped() {
    let database = Database::new().await;
    let schema = database.schema.as_ref().unwrap();
    for options in [
        format!("options=-c%20search_path%3D{schema}&connect_timeout=600&channel_binding=prefer"),
        format!(
            "options[search_path]={schema}&target_session_attrs=read-write&keepalives=1&pool=5"
        ),
    ] {
        let config = config_of(&format!("{}?{options}", database.url()), "");
        push(
            &PostgresDriver::connect(&config).await.unwrap(),
            vec![job("x")],
        )
        .await;
    }
    assert_eq!(
        database
            .number(&format!("SELECT count(*) FROM {schema}.goqueue_jobs"))
            .await,
        2
    );
    database.drop().await;
}

#[tokio::test]
async fn connect_timeout_ends_the_wait_for_a_silent_server() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "postgres://{}?connect_timeout=1",
        silent.local_addr().unwrap()
    );
    let error = PostgresDriver::connect(&config_of(&url, ""))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("after 1s"), "{error}");
}

#[tokio::test]
async fn of_several_hosts_the_writable_one_is_used() {
    // The socket is in the data directory.
    let replica = Server::with(&[
        "-c",
        "default_transaction_read_only=on",
        "-c",
        "unix_socket_directories=.",
    ])
    .await;
    let database = Database::new().await;
    let create = format!("CREATE DATABASE {}", database.name);
    if database.name != "postgres" {
        let url = format!(
            "{}/postgres?options[default_transaction_read_only]=off",
            replica.url()
        );
        let mut connection = PgConnection::connect(&url).await.unwrap();
        sqlx::raw_sql(sqlx::AssertSqlSafe(create))
            .execute(&mut connection)
            .await
            .unwrap();
    }
    let (replica_url, primary_url) = (replica.url(), database.url());
    let port = replica_url.rsplit(':').next().unwrap();
    let data = replica.data().display().to_string();
    let socket =
        format!("postgresql://postgres@/?host={data}&port={port}&target_session_attrs=primary");
    let error = PostgresDriver::connect(&config_of(&socket, ""))
        .await
        .unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("data is read-only"),
        "{error}"
    );

    let down = format!("{data}/base").replace('/', "%2F");
    let url = primary_url.replace('@', &format!("@{down},{},", address_of(&replica_url)));
    let driver = PostgresDriver::connect(&database.config().with_driver(&*url))
        .await
        .unwrap();
    push(&driver, vec![job("x")]).await;
    assert_eq!(
        database.number("SELECT count(*) FROM goqueue_jobs").await,
        1
    );
    database.drop().await;
}
