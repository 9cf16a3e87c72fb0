//! The conditions that select jobs, batches and waiters.

use serde_json::{Value, json};

use super::client::{Client, JOBS, pass};

/// Enqueues a job with this payload for each of two tenants whose names begin alike.
async fn tenants(client: &Client, payload: &str, delay_ms: u64) {
    for (group, tag) in [("acme", "customer:7"), ("acme-eu", "customer:71")] {
        let job = json!({ "name": "echo", "payload": payload, "group": group, "tags": [tag], "delay_ms": delay_ms });
        client.expect(201, JOBS, job).await;
    }
}

fn tags(jobs: &Value) -> Vec<&str> {
    let jobs = jobs.as_array().unwrap().iter();
    jobs.map(|job| job["tags"][0].as_str().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn jobs_are_listed_run_retried_and_cancelled_by_tag_and_group() {
    let client = Client::new();
    tenants(&client, "fail", 3_600_000).await;
    let scheduled = "/v1/queues/default/jobs?state=live";
    assert_eq!(
        tags(&client.get(&format!("{scheduled}&tag=customer:7")).await["jobs"]),
        ["customer:7"]
    );
    let change = async |action: &str, body: Value| {
        client
            .expect(200, &format!("POST /v1/jobs/{action}"), body)
            .await
    };
    let dry = change("cancel", json!({ "group": "acme", "dry_run": true })).await;
    assert_eq!(
        json!([dry["matched"], dry["done"], dry["tags"], dry["next"]]),
        json!([1, 0, { "customer:7": 1 }, null])
    );
    assert_eq!(
        change(
            "run-now",
            json!({ "queue": "default", "state": "scheduled" })
        )
        .await["done"],
        2
    );
    client.start_worker();
    pass(5).await;
    client
        .expect(204, "POST /v1/queues/default/pause", "")
        .await;
    pass(5).await;
    let dead = "/v1/queues/default/dead-letters";
    assert_eq!(
        tags(&client.get(&format!("{dead}?group=acme&error=ASKED")).await["dead_letters"]),
        ["customer:7"]
    );
    assert_eq!(
        change("retry", json!({ "tag": "customer:7" })).await["done"],
        1
    );
    assert_eq!(
        change("cancel", json!({ "tag": "customer:7" })).await["done"],
        1
    );
    assert_eq!(
        tags(&client.get(dead).await["dead_letters"]),
        ["customer:71"]
    );
    assert_eq!(client.ready().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_large_cancellation_takes_several_requests() {
    let client = Client::new();
    let job = |n: u64| {
        client
            .queue
            .enqueue_raw("echo", json!(n))
            .tag(format!("customer:{}", if n < 12_000 { 7 } else { 71 }))
    };
    client
        .queue
        .enqueue_each((0..12_005).map(job).collect())
        .await
        .unwrap();
    let (mut body, mut done) = (json!({ "tag": "customer:7" }), Vec::new());
    while done.is_empty() || !body["after"].is_null() {
        let mut reply = client.expect(200, "POST /v1/jobs/cancel", &body).await;
        done.push(reply["done"].as_u64().unwrap());
        body["after"] = reply["next"].take();
    }
    assert_eq!((done.len(), done.iter().sum()), (2, 12_000));
    assert_eq!(client.ready().await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_selection_that_may_be_a_mistake_changes_nothing() {
    let client = Client::new();
    tenants(&client, "x", 0).await;
    for (body, text) in [
        (json!({}), "expected a condition"),
        (
            json!({ "queue": "default", "tag": null }),
            "expected a condition",
        ),
        (json!({ "tags": "customer:7", "state": "ready" }), "tags"),
        (json!({ "error": "" }), "some text"),
        (json!({ "state": "dead" }), "expected `ready`"),
        (json!({ "tag": "customer:7", "after": "x" }), "cursor"),
    ] {
        client
            .refused(400, "POST /v1/jobs/cancel", body, text)
            .await;
    }
    assert_eq!(client.ready().await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_workflow_is_found_and_its_signal_leads_to_its_job() {
    let client = Client::new();
    for (tag, payload) in [
        ("customer:7", "wait"),
        ("customer:71", "receive"),
        ("customer:7", "fail"),
    ] {
        let jobs = json!([{ "name": "review", "job": { "name": "echo", "payload": payload } }]);
        client
            .expect(
                201,
                "POST /v1/workflows",
                json!({ "name": "w", "tags": [tag], "jobs": jobs }),
            )
            .await;
    }
    let batch = json!({ "name": "b", "jobs": [{ "name": "echo", "payload": "fail" }] });
    let batch = client.expect(201, "POST /v1/batches", batch).await["id"].take();
    client.start_worker();
    pass(5).await;
    let found = client
        .get("/v1/workflows?state=running&tag=customer:7")
        .await;
    assert_eq!(tags(&found["workflows"]), ["customer:7"]);
    let id = found["workflows"][0]["id"].as_str().unwrap();
    let job = client.get(&format!("/v1/workflows/{id}?why=true")).await["jobs"][0].take();
    assert_eq!(job["reasons"][0]["key"], "a/b");
    let waiters = client.get("/v1/signals/a%2Fb").await["jobs"].take();
    assert_eq!(
        json!([waiters[0]["id"], waiters[1]]),
        json!([job["id"], null])
    );
    let batch = client
        .get(&format!("/v1/batches/{}?why=true", batch.as_str().unwrap()))
        .await;
    assert_eq!(batch["undone"][0]["why"], "It failed: asked to fail");
}
