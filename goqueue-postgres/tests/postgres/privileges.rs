//! A role with the privileges that the README lists, and no others.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{
    Job, JobOptions, Queue,
    driver::{self, Driver, FindingStatus, Verdict},
};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{Connection, Executor, PgConnection},
};
use serde::{Deserialize, Serialize};

use crate::support::*;

#[derive(Serialize, Deserialize)]
struct Keyed(char);

impl Job for Keyed {
    const NAME: &'static str = "keyed";
    const QUEUE: &'static str = "q";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = Some(self.0.into());
        options
    }
}

#[tokio::test]
async fn the_privileges_that_the_diagnosis_asks_for_prevent_deadlocks() {
    let database = Database::new().await;
    database.driver().await;
    let role = database.schema.as_ref().unwrap();
    database.run(&format!("CREATE ROLE {role} LOGIN")).await;
    let url = database.url().replace("postgres@", &format!("{role}@"));
    let config = config_of(&url, &format!("[postgres]\nschema = '{role}'"));
    let rights = async || {
        let findings = driver::diagnose(&config).await.unwrap();
        let rights = findings.iter().find(|one| one.check == "rights");
        rights.unwrap_or_else(|| panic!("{findings:#?}")).clone()
    };
    for (status, privilege) in [
        (FindingStatus::Problem, "USAGE ON SCHEMA"),
        (FindingStatus::Problem, "SELECT, INSERT, UPDATE, DELETE ON"),
        (FindingStatus::Warning, "USAGE ON SEQUENCE"),
    ] {
        let finding = rights().await;
        assert_eq!(finding.status, status, "{finding:?}");
        let grant = finding.fix.as_ref().unwrap().split('`').nth(1).unwrap();
        assert!(grant.contains(privilege), "{grant}");
        database.run(&grant.replace('…', role)).await;
    }
    assert_eq!(rights().await.status, FindingStatus::Good);

    let driver = PostgresDriver::connect(&config).await.unwrap();
    let queue = Queue::new(driver.clone());
    let mut middle = database.connection().await;
    middle.execute("BEGIN").await.unwrap();
    let taken = queue.enqueue(Keyed('b')).store_in(&mut middle);
    taken.await.unwrap();
    let call = async |keys: [char; 3]| {
        let url = format!("{url}?application_name={role}");
        let mut connection = PgConnection::connect(&url).await.unwrap();
        connection.execute("BEGIN").await.unwrap();
        let jobs = queue.enqueue_all(keys.map(Keyed));
        jobs.store_in(&mut connection).await.unwrap();
        connection.execute("COMMIT").await.unwrap();
    };
    let release = async {
        let waiting = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{role}' AND wait_event_type = 'Lock'"
        );
        until("both wait", async || database.number(&waiting).await == 2).await;
        middle.execute("COMMIT").await.unwrap();
    };
    tokio::join!(call(['a', 'b', 'c']), call(['c', 'b', 'a']), release);

    push(&driver, vec![ordered("o", "1"), unique("u", LEASE)]).await;
    let jobs = take(&driver, 9).await;
    assert_eq!(jobs.len(), 5);
    settle(&driver, &jobs, Verdict::Ack).await;
    driver
        .maintain(&[jobs[0].lease.queue.clone()])
        .await
        .unwrap();
    database.drop().await;
    database.run(&format!("DROP ROLE {role}")).await;
}

#[tokio::test]
async fn calls_share_the_connections_that_the_limit_of_a_role_allows() {
    let database = Database::new().await;
    database.driver().await;
    let role = database.schema.as_ref().unwrap();
    for statement in [
        format!("CREATE ROLE {role} LOGIN CONNECTION LIMIT 3"),
        format!("GRANT USAGE ON SCHEMA {role} TO {role}"),
        format!("GRANT ALL ON ALL TABLES IN SCHEMA {role} TO {role}"),
        format!("GRANT ALL ON ALL SEQUENCES IN SCHEMA {role} TO {role}"),
    ] {
        database.run(&statement).await;
    }

    let url = database.url().replace("postgres@", &format!("{role}@"));
    let settings = format!("[postgres]\nschema = '{role}'\nacquire_timeout = '60s'");
    let driver = PostgresDriver::connect(&config_of(&url, &settings))
        .await
        .unwrap();

    let pushes = (0..200).map(|_| driver.push(vec![job("1")]));
    let pushed = futures_util::future::try_join_all(pushes).await;
    assert_eq!(pushed.unwrap().len(), 200);

    driver.close().await.unwrap();
    database
        .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}
