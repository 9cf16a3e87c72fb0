//! Errors when connecting, each with its advice, and the findings of the diagnosis.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::{Database, Server, job};
use goqueue_core::{
    Config,
    driver::{
        self,
        FindingStatus::{self, Good, Problem, Warning},
    },
};
use goqueue_postgres::PostgresDriver;

async fn refused(config: &Config) -> String {
    let error = PostgresDriver::connect(config).await.unwrap_err();
    let text = format!("{error} {error:?}");
    assert!(!text.contains("hunter2"), "{text}");
    assert!(!error.is_transient(), "{text}");
    error.to_string()
}

fn is_said(text: &str, expected: &[&str]) {
    assert!(expected.iter().all(|part| text.contains(part)), "{text}");
}

#[tokio::test]
async fn errors_say_what_to_do() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let with = |user: &str, name: &str, options: &str| {
        let url = database.url().replace("postgres@", &format!("{user}@"));
        database
            .config()
            .with_driver(&*(url.replace(&database.name, name) + options))
    };
    let name = &*database.name;

    let missing = refused(&with("postgres", "nowhere", "")).await;
    is_said(
        &missing,
        &["127.0.0.1:", "\"nowhere\" does not exist", "createdb"],
    );
    let no_tls = refused(&with("postgres", name, "?sslmode=require")).await;
    is_said(&no_tls, &["TLS", "`disable` connects without TLS"]);

    // Since PostgreSQL 15, only the owner of a database may create tables.
    database.run("CREATE ROLE app LOGIN PASSWORD 'right'").await;
    let no_rights = refused(&with("app", name, "")).await;
    is_said(
        &no_rights,
        &["permission denied for schema public", "GRANT USAGE, CREATE"],
    );

    let config = database.config_with("auto_migrate = false");
    is_said(
        &refused(&config).await,
        &["schema 0", "run `goqueue migrate`"],
    );
    let change = driver::migrate(&config).await.unwrap();
    assert_eq!((change.from, change.to), (0, 10));
    assert_eq!(driver::migrate(&config).await.unwrap().from, 10);
    PostgresDriver::connect(&config).await.unwrap();

    database.run("UPDATE goqueue_schema SET version = 11").await;
    PostgresDriver::connect(&config).await.unwrap();
    database
        .run("UPDATE goqueue_schema SET compatible_with = 11")
        .await;
    is_said(
        &refused(&config).await,
        &["schema 11 of a newer goqueue", "upgrade this program"],
    );

    assert!(findings(&config).await.contains(&("tables", Problem)));
    is_said(
        &driver::migrate(&config).await.unwrap_err().to_string(),
        &["upgrade this program"],
    );

    server.require_passwords("host").await;
    let password = refused(&with("app:hunter2", name, "")).await;
    is_said(
        &password,
        &[
            "password authentication failed",
            "correct the user and password",
        ],
    );
}

#[tokio::test]
async fn tables_of_an_older_version_are_migrated() {
    let database = Database::new().await;
    let first = include_str!("../../migrations/0001_jobs.sql");
    database.run(first).await;
    let change = driver::migrate(&database.config()).await.unwrap();
    assert_eq!((change.from, change.to), (1, 10));
    database.drop().await;
}

/// Returns the check and the status of each finding.
async fn findings(config: &Config) -> Vec<(&'static str, FindingStatus)> {
    let findings = driver::diagnose(config).await.unwrap();
    assert!(
        findings
            .iter()
            .all(|one| (one.status == Good) == one.fix.is_none()),
        "{findings:?}"
    );
    findings.iter().map(|one| (one.check, one.status)).collect()
}

#[tokio::test]
async fn the_diagnosis_finds_what_is_wrong() {
    let server = Server::with(&["-c", "autovacuum=off", "-c", "max_connections=15"]).await;
    let database = Database::on(&server.url()).await;
    let found = findings(&database.config()).await;
    let is_wrong = |one: &&(_, _)| one.1 != Good;
    let wrong: Vec<_> = found.iter().filter(is_wrong).copied().collect();
    let expected = [
        ("tables", Warning),
        ("persistence", Problem),
        ("vacuum", Problem),
        ("connections", Warning),
    ];
    assert_eq!(wrong, expected);
    let good = [
        "lease against timeout",
        "notifications",
        "reachable",
        "version",
        "clock offset",
        "role",
        "rights",
    ];
    assert!(
        good.iter().all(|check| found.contains(&(*check, Good))),
        "{found:?}"
    );

    database.driver().await;
    database.run("CREATE ROLE app LOGIN").await;
    let app = database.url().replace("postgres@", "app@");
    let found = findings(&database.config().with_driver(&*app)).await;
    assert!(found.contains(&("rights", Problem)), "{found:?}");

    drop(server);
    assert_eq!(
        findings(&database.config()).await.last(),
        Some(&("reachable", Problem))
    );
}

#[tokio::test]
async fn a_pooler_without_a_server_is_a_transient_error() {
    let database = Database::new().await;
    let driver = database.driver().await;
    for (code, text, is_transient) in [
        ("08P01", "query_wait_timeout", true),
        ("XX000", "Max client connections reached", true),
        ("XX000", "Unable to check out process from the pool", true),
        ("XX000", "Couldn''t connect to compute node", true),
        ("XX000", "Tenant or user not found", false),
    ] {
        let fail = format!(
            "CREATE OR REPLACE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN RAISE '{text}' USING ERRCODE = '{code}'; END $$;
            CREATE OR REPLACE TRIGGER fail BEFORE INSERT ON goqueue_jobs EXECUTE FUNCTION fail()"
        );
        database.run(&fail).await;
        let error = driver::Driver::push(&driver, vec![job("x")])
            .await
            .unwrap_err();
        assert_eq!(error.is_transient(), is_transient, "{error}");
    }
    database.drop().await;
}
