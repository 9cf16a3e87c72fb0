//! `goqueue doctor` compares the workers with the server's limit of connections.

use std::time::{SystemTime, UNIX_EPOCH};

use goqueue::driver::{Record, RecordKey, RecordWrite, WriteCondition};
use serde_json::{Value, json};

use super::places::{Kind, Place};

/// Stores the reports of two workers in each of these processes, and returns the finding.
async fn finding(place: &Place, processes: std::ops::Range<u32>) -> Option<Value> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let report = |(process, id): (u32, String)| {
        let info = json!({
            "v": 1, "id": id, "host": "a", "process": process, "queues": [], "concurrency": 1, "running": 0,
            "saturation": 0.0, "finished": 0, "failed": 0, "started_at": 0, "reported_at": now.as_secs() * 1_000,
        });
        RecordWrite {
            key: RecordKey::new("worker", &id),
            condition: WriteCondition::Always,
            record: Some(Record {
                version: 1,
                value: info.to_string().into(),
            }),
            expires_in: None,
            wakes_in: None,
        }
    };
    let workers = processes.flat_map(|n| [(n, format!("{n}a")), (n, format!("{n}b"))]);
    let queue = place.queue().await;
    for write in workers.map(report) {
        let store = queue.driver().state().unwrap();
        store.write(vec![write]).await.unwrap();
    }
    let answer: Value = serde_json::from_str(&place.run(&["doctor", "--json"]).stdout).unwrap();
    let mut findings = answer["findings"].as_array().unwrap().iter();
    findings.find(|one| one["check"] == "fleet").cloned()
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn workers_that_can_use_all_connections_are_reported() {
    for (kind, each) in [(Kind::Postgres, 11), (Kind::Mysql, 10)] {
        let place = Place::new(kind).await;
        assert_eq!(finding(&place, 0..0).await, None);
        for (processes, is_good) in [(0..2, true), (2..200, false)] {
            let expected = format!("({} × {each})", processes.end);
            let found = finding(&place, processes).await.unwrap();
            assert!(
                found["found"].as_str().unwrap().ends_with(&expected),
                "{found}"
            );
            assert_eq!(found["status"] != "warning", is_good, "{found}");
        }
        place.leave().await;
    }
}
