//! The conditions that select jobs, and dry runs.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    places::{Kind, Place, on_backends},
    schema::compare_fields,
};

/// Enqueues a ready job in `a` and a delayed one in `b` for each of two tenants whose names begin
/// alike.
async fn tenants(place: &Place) {
    let queue = place.queue().await;
    for (tenant, id) in [("acme", 7), ("acme-eu", 71)] {
        for (name, hours) in [("a", 0), ("b", 1)] {
            let job = queue.enqueue_raw(format!("sync.{tenant}"), json!({ "user": { "id": id } }));
            let job = job.queue(name).delay(Duration::from_secs(hours * 3600));
            job.group(tenant)
                .tag(format!("customer:{id}"))
                .await
                .unwrap();
        }
    }
}

fn json(place: &Place, line: &str) -> Value {
    place
        .run(&Vec::from_iter(line.split(' ').chain(["--json"])))
        .json()
}

on_backends!(each_condition_selects_only_its_tenant: listing);
async fn each_condition_selects_only_its_tenant(kind: Kind) {
    let place = Place::new(kind).await;
    tenants(&place).await;
    for (conditions, jobs) in [
        ("--name sync.acme", 2),
        ("--group acme", 2),
        ("--payload user.id=7 --newer-than 1h", 2),
        ("--tag customer:7 --state scheduled", 1),
        ("--tag customer:7 --older-than 1h", 0),
    ] {
        let dry = json(
            &place,
            &format!("cancel --all-queues {conditions} --dry-run"),
        );
        assert_eq!(
            (&dry["matched"], &dry["done"]),
            (&json!(jobs), &json!(0)),
            "{conditions}"
        );
    }
    let peek = "peek --all-queues --state live --tag customer:7 --limit 1";
    let first = json(&place, peek);
    let after = ["--json", "--after", first["next"].as_str().unwrap()];
    let second = place
        .run(&Vec::from_iter(peek.split(' ').chain(after)))
        .json();
    let places =
        [first, second].map(|page| json!([page["jobs"][0]["queue"], page["jobs"][0]["state"]]));
    assert_eq!(places, [json!(["a", "ready"]), json!(["b", "scheduled"])]);

    assert_eq!(json(&place, "run-now b --group acme --yes")["done"], 1);
    let done = json(&place, "cancel --all-queues --tag customer:7 --yes");
    compare_fields("goqueue dead retry --json", &done);
    assert_eq!(
        json!([done["done"], done["tags"]]),
        json!([2, { "customer:7": 2 }])
    );
    let left = json(&place, "peek --all-queues --state live");
    let left = left["jobs"].as_array().unwrap().iter();
    assert_eq!(
        Value::from_iter(left.map(|job| json!([job["name"], job["state"]]))),
        json!([["sync.acme-eu", "ready"], ["sync.acme-eu", "scheduled"]])
    );
    place.leave().await;
}

#[tokio::test]
async fn nothing_is_cancelled_without_a_queue_a_condition_and_a_yes() {
    let place = Place::new(Kind::Sqlite).await;
    tenants(&place).await;
    for (line, text) in [
        ("cancel --tag customer:7 --yes", "<QUEUE>"),
        ("cancel --all-queues --yes", "no jobs selected"),
        ("cancel a --tag= --yes", "expected some text"),
        ("cancel a --tag a --tag b --yes", "multiple times"),
        ("cancel a --state dead --yes", "`running` or `live`"),
        ("cancel a --payload 7 --yes", "`user.id=42`"),
        (
            "cancel a --group acme",
            "name: `sync.acme` (1)\n    tag: `customer:7` (1)",
        ),
    ] {
        let said = place.run(&Vec::from_iter(line.split(' '))).refused(2);
        assert!(said.contains(text), "{line}: {said}");
    }
    assert_eq!(
        json(&place, "cancel --all-queues --state live --dry-run")["matched"],
        4
    );
    place.leave().await;
}

#[tokio::test]
async fn cancelling_a_tag_also_cancels_its_workflows() {
    let place = Place::new(Kind::Sqlite).await;
    let (queue, mut flows) = (place.queue().await, Vec::new());
    for tag in ["customer:7", "customer:71"] {
        let mut flow = queue.workflow("order").tag(tag);
        let first = flow.add("charge", queue.enqueue_raw("charge", "1")).id();
        flow.add("ship", queue.enqueue_raw("ship", "1"))
            .after_end(first);
        flows.push(flow.enqueue().await.unwrap());
    }
    for (line, counts) in [
        (
            "--all-queues --name charge --tag customer:7 --dry-run",
            [1, 0],
        ),
        // `ship` counts too, although it is in no queue yet.
        ("default --tag customer:7 --dry-run", [2, 0]),
        ("--all-queues --tag customer:7 --dry-run", [1, 1]),
        ("--all-queues --tag customer:7 --yes", [1, 1]),
    ] {
        let reply = json(&place, &format!("cancel {line}"));
        assert_eq!(
            json!([reply["matched"], reply["workflows"]]),
            json!(counts),
            "{line}"
        );
    }
    for (flow, state) in flows.iter().zip(["cancelled", "running"]) {
        assert_eq!(flow.status().await.unwrap().state.to_string(), state);
    }
    place.leave().await;
}

#[tokio::test]
async fn jobs_are_reassigned_and_a_wrong_queue_matches_nothing() {
    let place = Place::new(Kind::Sqlite).await;
    tenants(&place).await;
    let missed = place.run(&["cancel", "aa", "--name", "sync.acme", "--yes"]);
    let said = format!("{}{}", missed.stdout, missed.stderr);
    assert!(said.contains("nothing matched"), "{said}");
    let moved = json(
        &place,
        "reassign --all-queues --tag customer:7 --to-queue c --yes",
    );
    assert_eq!(moved["done"], 2);
    let jobs = json(&place, "peek c --state live");
    let names = jobs["jobs"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(names.map(|job| job["name"].clone())),
        ["sync.acme"; 2]
    );
    assert_eq!(json(&place, "peek a")["jobs"][0]["name"], "sync.acme-eu");
    place.leave().await;
}
