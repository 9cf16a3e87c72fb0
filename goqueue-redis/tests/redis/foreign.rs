//! Foreign data in the keys of goqueue.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    dead_letter::DeadReason,
    driver::{
        Driver, Inspect, JobState, LeaseOutcome, NewJob, PageRequest, Record, RecordKey,
        RecordWrite, Settlement, StateStore, Verdict, WriteCondition,
    },
};
use tokio::time::sleep;

#[tokio::test]
async fn foreign_records_become_dead_letters_with_their_bytes() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let mut foreign: Vec<Vec<u8>> = vec![
        b"".to_vec(),
        b"hello".to_vec(),
        vec![0; 64],
        format!("{{\"json\":\"{}\"}}", "x".repeat(300)).into_bytes(),
    ];
    // A record with keys longer than the record.
    let mut cut = vec![1; 35];
    cut[27] = 3;
    foreign.push(cut);
    for bytes in &foreign {
        server
            .run(redis::cmd("RPUSH").arg("goqueue:{q}:2:ready").arg(bytes))
            .await;
    }
    for bytes in &foreign {
        let mut scheduled = b"s".to_vec();
        scheduled.extend(bytes);
        server
            .run(
                redis::cmd("ZADD")
                    .arg("goqueue:{q}:2:scheduled")
                    .arg(1)
                    .arg(scheduled),
            )
            .await;
    }
    driver.push(vec![job("q", "good")]).await.unwrap();
    assert_eq!(driver.stats(&queue("q")).await.unwrap().ready, 11);
    let ready = goqueue_core::driver::JobState::Ready;
    let listed = driver
        .peek(&queue("q"), ready, PageRequest::first(50))
        .await
        .unwrap();
    assert_eq!(listed.items.len(), 11);

    let taken = take(&driver, "q", 50).await;
    assert_eq!(taken.len(), 11);
    assert!(taken.iter().all(|job| job.attempt == 1));
    let mut got: Vec<Vec<u8>> = taken.iter().map(|job| job.body.to_vec()).collect();
    let mut expected = foreign.clone();
    expected.extend(
        foreign
            .iter()
            .map(|bytes| [b"s", bytes.as_slice()].concat()),
    );
    expected.push(b"good".to_vec());
    got.sort();
    expected.sort();
    assert_eq!(got, expected);
    let dead_letter = |job: &goqueue_core::driver::Reserved| Settlement {
        lease: job.lease.clone(),
        verdict: if job.body == "good" {
            Verdict::Ack
        } else {
            Verdict::Dead {
                reason: DeadReason::Undecodable,
                error: "no envelope".into(),
            }
        },
    };
    let outcomes = driver
        .settle(taken.iter().map(dead_letter).collect())
        .await
        .unwrap();
    assert!(
        outcomes
            .iter()
            .all(|outcome| *outcome == LeaseOutcome::Done)
    );
    let letters = driver
        .dead_letters(&queue("q"), PageRequest::first(50))
        .await
        .unwrap();
    assert_eq!(letters.items.len(), 10);

    // A corrupted record of a leased job.
    driver.push(vec![job("q", "tampered")]).await.unwrap();
    let mut short = request("q", 1);
    short.lease = Duration::from_millis(100);
    driver.reserve(short).await.unwrap();
    let fields: Vec<Vec<u8>> =
        redis::from_redis_value(server.ask("HKEYS goqueue:{q}:2:running").await).unwrap();
    let mut tamper = redis::cmd("HSET");
    server
        .run(
            tamper
                .arg("goqueue:{q}:2:running")
                .arg(&fields[0])
                .arg("garbage"),
        )
        .await;
    sleep(Duration::from_millis(150)).await;
    let taken = take(&driver, "q", 5).await;
    assert_eq!(bodies(&taken), ["garbage"]);
}

#[tokio::test]
async fn a_foreign_record_does_not_make_a_delayed_job_run_early() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let ordered = |body: &'static str, delay| NewJob {
        ordering_key: Some("key".into()),
        delay,
        ..job("q", body)
    };
    driver
        .push(vec![ordered("first", Duration::ZERO)])
        .await
        .unwrap();
    let first = take(&driver, "q", 1).await;
    let later = ordered("later", Duration::from_secs(3600));
    driver.push(vec![later]).await.unwrap();
    // Read as a record, this text is due in the far future.
    server
        .run(
            redis::cmd("RPUSH")
                .arg("goqueue:{q}:2:ready")
                .arg(r#"{"foreign":1}"#),
        )
        .await;
    driver.settle(vec![ack(&first[0].lease)]).await.unwrap();
    let stats = driver.stats(&queue("q")).await.unwrap();
    assert_eq!((stats.ready, stats.scheduled), (1, 1));
}

#[tokio::test]
async fn a_key_of_another_type_stops_the_call_and_loses_nothing() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    driver.push(vec![job("q", "x")]).await.unwrap();
    for key in ["running", "leases", "scheduled"] {
        let key = format!("goqueue:{{q}}:2:{key}");
        server.ask(&format!("RPUSH {key} foreign")).await;
        let error = driver.reserve(request("q", 1)).await.unwrap_err();
        assert!(!error.is_transient(), "{key}: {error}");
        let text = error.to_string();
        assert!(text.contains("has an unexpected type"), "{key}: {text}");
        server.ask(&format!("DEL {key}")).await;
        assert_eq!(driver.stats(&queue("q")).await.unwrap().ready, 1, "{key}");
    }
}

#[tokio::test]
async fn a_foreign_value_in_any_key_stops_no_other_job() {
    let server = Server::start().await;
    let (driver, q) = (connect(&server.url()).await, queue("q"));
    server.ask("SET goqueue:{q}:2:waiting foreign").await;
    let mut first = job("q", "first");
    first.ordering_key = Some("k".into());
    driver.push(vec![first]).await.unwrap();
    server.ask("ZADD goqueue:{q}:2:blocked 1 ......odd").await;
    server.ask("ZADD goqueue:{q}:2:leases 1e14 foreign").await;
    server
        .ask("ZADD goqueue:{q}:2:dead_ids 0 0123456789abcdef")
        .await;
    server
        .ask("HSET goqueue:{q}:2:dead 0123456789abcdef foreign")
        .await;
    server
        .run(redis::cmd("SADD").arg("goqueue:queues").arg(b"\xff"))
        .await;

    assert_eq!(driver.queues().await.unwrap(), [queue("q")]);
    assert_eq!(driver.stats(&q).await.unwrap().ready, 2);
    let letters = driver
        .dead_letters(&q, PageRequest::first(9))
        .await
        .unwrap();
    assert_eq!(letters.items[0].body, "foreign");
    let taken = take(&driver, "q", 9).await;
    let running = driver
        .peek(&q, JobState::Running, PageRequest::first(9))
        .await
        .unwrap();
    assert_eq!(running.items.len(), 1);
    driver.settle(vec![ack(&taken[0].lease)]).await.unwrap();
    assert_eq!(bodies(&take(&driver, "q", 9).await), ["odd"]);
}

#[tokio::test]
async fn a_foreign_state_record_counts_as_none() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    server.ask("SET goqueue:{q}:2:state:pause 0123456789").await;
    let (key, record) = (RecordKey::new("pause", "q"), Some(Record::new("paused")));
    assert_eq!(driver.read(vec![key.clone()]).await.unwrap(), [None]);
    assert_eq!(
        driver.due(vec![key.clone()], HOUR).await.unwrap().records,
        [None]
    );
    let write = RecordWrite::new(key.clone(), WriteCondition::Absent, record.clone());
    driver.write(vec![write]).await.unwrap();
    assert_eq!(driver.read(vec![key]).await.unwrap(), [record]);
}
