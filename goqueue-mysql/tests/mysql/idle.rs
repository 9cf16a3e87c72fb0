//! What waiting for jobs costs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use goqueue_core::{
    QueueName,
    driver::{Driver, QueueShare, ReserveRequest},
};
use tokio::time::Instant;

use crate::support::*;

#[tokio::test]
async fn waiting_for_20_queues_costs_8_statements_a_second() {
    const COUNT: &str = "SHOW GLOBAL STATUS LIKE 'Questions'";
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let (driver, mut own) = (database.driver().await, database.connect().await);
    let mut statements = async || -> u128 {
        let row = sqlx::raw_sql(COUNT).fetch_one(&mut own).await.unwrap();
        let value: String = sqlx::Row::try_get_unchecked(&row, "Value").unwrap();
        value.parse().unwrap()
    };
    let share = |number| QueueShare::new(QueueName::new(format!("q{number}")).unwrap(), 1);
    let request = |wait| ReserveRequest {
        idle: Duration::from_secs(60),
        wait: Duration::from_millis(wait),
        ..ReserveRequest::new((0..20).map(share).collect(), 20, Duration::from_secs(60))
    };
    // Opens the connection.
    reserve(&driver, request(1)).await.unwrap();
    let (before, began) = (statements().await, Instant::now());
    assert!(reserve(&driver, request(2_000)).await.unwrap().is_empty());
    let (count, took) = (statements().await - before, began.elapsed());
    // With the first poll and the measurement. A slower machine only sends fewer.
    assert!(count <= took.as_millis() / 125 + 2, "{count} in {took:?}");

    let queues: Vec<_> = (0..20).map(|number| share(number).queue).collect();
    let before = statements().await;
    driver.maintain(&queues).await.unwrap();
    assert_eq!(statements().await - before, 3, "with the measurement");
}

#[tokio::test]
async fn a_single_job_takes_one_transaction_and_no_empty_claim() {
    const COUNT: &str = "SHOW GLOBAL STATUS LIKE 'Com_begin'";
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let driver = database.driver().await;
    let mut own = database.connect().await;
    let mut transactions = async || -> u64 {
        let row = sqlx::raw_sql(COUNT).fetch_one(&mut own).await.unwrap();
        let value: String = sqlx::Row::try_get_unchecked(&row, "Value").unwrap();
        value.parse().unwrap()
    };
    let request = |wait| ReserveRequest {
        wait,
        ..ReserveRequest::new(vec![QueueShare::new(queue("q"), 10)], 10, LEASE)
    };

    // A small body comes with the scan, and a large one is fetched.
    for body in ["small".to_owned(), "x".repeat(5_000)] {
        push(&driver, vec![job("q", body.clone())]).await;
        let before = transactions().await;

        let jobs = reserve(&driver, request(HANG)).await.unwrap();
        assert_eq!(bodies_of(&jobs), [body]);
        let none = reserve(&driver, request(Duration::from_millis(1))).await;
        assert!(none.unwrap().is_empty());
        assert_eq!(transactions().await - before, 1);
    }
}
