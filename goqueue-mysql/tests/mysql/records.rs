//! Records of the state store that many calls change at once, and expired ones.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{
    Driver, Record, RecordKey, RecordWrite, StateStore, WriteCondition, WriteOutcome,
};
use goqueue_mysql::MysqlDriver;
use tokio::task::JoinSet;

fn write(id: usize, condition: WriteCondition) -> RecordWrite {
    let key = RecordKey::new("test", id.to_string());
    RecordWrite::new(key, condition, Some(Record::new("value")))
}

fn store(driver: &MysqlDriver) -> &dyn StateStore {
    driver.state().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_calls_do_not_fail() {
    const RECORDS: usize = 20;
    const ROUNDS: usize = 8;
    let database = Database::new().await;
    let driver = database.driver().await;
    let mut calls = JoinSet::new();
    for n in 0..8 {
        let driver = driver.clone();
        calls.spawn(async move {
            for round in 0..ROUNDS {
                let mut writes: Vec<_> = (0..RECORDS)
                    .map(|id| {
                        let mut write = write(id, WriteCondition::Always);
                        match (id + round + n) % 4 {
                            0 => write.condition = WriteCondition::Absent,
                            1 => write.record = None,
                            2 => write.expires_in = Some(Duration::from_millis(1)),
                            _ => write.wakes_in = Some(Duration::ZERO),
                        }
                        write
                    })
                    .collect();
                writes.rotate_left(n);
                if n % 2 == 0 {
                    writes.reverse();
                }
                let keys = writes.iter().map(|write| write.key.clone()).collect();
                let outcomes = store(&driver).write(writes).await.unwrap();
                assert_eq!(outcomes.len(), RECORDS);
                store(&driver).due(keys, Duration::ZERO).await.unwrap();
                driver.maintain(&[]).await.unwrap();
            }
        });
    }
    calls.join_all().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_are_deleted_in_batches() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let brief = |id| RecordWrite {
        expires_in: Some(Duration::from_millis(1)),
        ..write(id, WriteCondition::Absent)
    };
    let mut writes: Vec<_> = (0..600).map(brief).collect();
    writes.push(write(600, WriteCondition::Absent));
    let outcomes = store(&driver).write(writes).await.unwrap();
    assert_eq!(outcomes, [WriteOutcome::Done; 601]);
    tokio::time::sleep(Duration::from_millis(10)).await;
    for (left, is_full) in [(101, true), (1, false)] {
        let pass = driver.maintain(&[]).await.unwrap();
        assert_eq!(pass.next.is_zero(), is_full);
        let rows = "SELECT COUNT(*) FROM goqueue_records";
        assert_eq!(database.number(rows).await, left);
    }
    database.drop().await;
}
