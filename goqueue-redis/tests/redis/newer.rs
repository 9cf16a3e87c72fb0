//! Data of a later version of goqueue.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_core::{
    JobId,
    driver::{Driver, FindingStatus, Inspect, PageRequest, Selection},
};
use goqueue_redis::RedisDriver;
use redis::{cmd, from_redis_value};

fn record(format: u8, id: JobId) -> Vec<u8> {
    let id = *id.as_uuid().as_bytes();
    // An id begins with a time.
    [&[format], &id[..6], &id, b"unknown"].concat()
}

async fn format_status(server: &Server) -> FindingStatus {
    let findings = goqueue_redis::diagnose(config(&server.url(), "")).await;
    let finding = findings
        .iter()
        .find(|finding| finding.found.contains("newer goqueue"));
    finding.unwrap().status
}

#[tokio::test]
async fn newer_jobs_stay_unchanged_and_others_run() {
    let server = Server::start().await;
    let (driver, q, id) = (connect(&server.url()).await, queue("q"), JobId::new());
    let mut first = job("q", "first");
    first.ordering_key = Some("k".into());
    let records = [
        record(2, id),
        record(3, JobId::new()),
        record(200, JobId::new()),
    ];
    // One is ready, one has lost its worker, and one is blocked.
    server
        .run(cmd("RPUSH").arg("goqueue:{q}:2:ready").arg(&records[0]))
        .await;
    server
        .run(
            cmd("HSET")
                .arg("goqueue:{q}:2:running")
                .arg("lease")
                .arg(&records[1]),
        )
        .await;
    server.ask("ZADD goqueue:{q}:2:leases 1 lease").await;
    driver.push(vec![first]).await.unwrap();
    let blocked = [b"\0\0\0\0\0\x02", &records[2][..]].concat();
    server
        .run(cmd("ZADD").arg("goqueue:{q}:2:blocked").arg(1).arg(blocked))
        .await;

    let taken = take(&driver, "q", 1).await;
    assert_eq!(bodies(&taken), ["first"]);
    driver.settle(vec![ack(&taken[0].lease)]).await.unwrap();
    let found = driver.job(&q, id).await.unwrap().unwrap();
    for text in [
        found.last_error.unwrap(),
        driver.remove(&q, id).await.unwrap_err().to_string(),
        driver.purge(&q).await.unwrap_err().to_string(),
    ] {
        assert!(text.contains("stored by a newer goqueue"), "{text}");
    }
    assert!(take(&driver, "q", 9).await.is_empty());
    let stored = server.ask("ZRANGE goqueue:{q}:2:scheduled 0 -1").await;
    let mut stored: Vec<Vec<u8>> = from_redis_value(stored).unwrap();
    stored.sort();
    assert_eq!(stored, records);
    assert_eq!(format_status(&server).await, FindingStatus::Warning);
}

#[tokio::test]
async fn a_newer_dead_letter_is_listed_and_not_requeued() {
    let server = Server::start().await;
    let (driver, q, id) = (connect(&server.url()).await, queue("q"), JobId::new());
    server
        .run(
            cmd("HSET")
                .arg("goqueue:{q}:2:dead")
                .arg(id.as_uuid())
                .arg(record(2, id)),
        )
        .await;
    server
        .run(
            cmd("ZADD")
                .arg("goqueue:{q}:2:dead_ids")
                .arg(0)
                .arg(id.as_uuid()),
        )
        .await;
    assert_eq!(driver.requeue_dead(&q, Selection::All).await.unwrap(), 0);
    let letters = driver
        .dead_letters(&q, PageRequest::first(9))
        .await
        .unwrap()
        .items;
    assert_eq!(letters[0].id, id);
    assert!(letters[0].error.contains("newer goqueue"), "{letters:?}");
}

#[tokio::test]
async fn a_layout_that_needs_a_newer_reader_is_refused() {
    let server = Server::start().await;
    server.ask("SET goqueue:min_layout 2").await;
    connect(&server.url()).await;
    server.ask("SET goqueue:min_layout 3").await;
    let error = RedisDriver::connect(&config(&server.url(), ""))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("at most layout 2, got 3"),
        "{error}"
    );
    assert_eq!(format_status(&server).await, FindingStatus::Problem);
}
