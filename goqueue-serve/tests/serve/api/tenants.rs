//! The budgets of groups, and the repair of many workflows.

use goqueue_core::limit::Limit;
use serde_json::json;

use super::client::{Client, JOBS, pass};

#[tokio::test(start_paused = true)]
async fn groups_are_listed_with_their_budgets() {
    let client = Client::new();
    let budget = Limit::new(["default"]).budget("100/30d".parse().unwrap());
    client.queue.set_limit("tokens", budget).await.unwrap();
    let job = json!({ "name": "echo", "payload": 1, "group": "acme" });
    client.expect(201, JOBS, job).await;

    let expected = json!([{ "limit": "tokens", "budget": "100/30days", "is_own": false, "used": 0, "held_until": null }]);
    for (query, key) in [("", "acme"), ("?group=idle", "idle")] {
        let found = client
            .get(&format!("/v1/queues/default/groups{query}"))
            .await;
        assert_eq!(found["groups"][0]["key"], key);
        assert_eq!(found["groups"][0]["budgets"], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn workflows_are_rerun_continued_and_cancelled_by_conditions() {
    let mut client = Client::new();
    let mut ids = Vec::new();
    for (name, payload, delay_ms) in [
        ("good", "a", 0),
        ("bad", "fail", 0),
        ("late", "a", 3_600_000),
    ] {
        let job = json!({ "name": "echo", "payload": payload, "delay_ms": delay_ms });
        let flow =
            json!({ "name": name, "tags": ["all"], "jobs": [{ "name": "total", "job": job }] });
        ids.push(client.expect(201, "POST /v1/workflows", flow).await["id"].take());
    }
    client.start_worker();
    pass(5).await;

    let rerun = "POST /v1/workflows/rerun";
    let body = json!({ "from": "total" });
    client
        .refused(400, rerun, body, "at least one condition")
        .await;
    let dry = json!({ "from": "total", "tag": "all", "dry_run": true });
    let dry = client.expect(200, rerun, dry).await;
    assert_eq!(
        json!([
            dry["matched"],
            dry["left"],
            dry["jobs"],
            dry["unchanged"][0]["workflows"]
        ]),
        json!([3, 2, [{ "name": "total", "count": 2 }], 1])
    );

    let one = format!("POST /v1/workflows/{}/continue", ids[1].as_str().unwrap());
    assert_eq!(client.expect(200, &one, "").await["retried"], 1);
    pass(5).await;
    for action in ["continue", "cancel"] {
        let line = format!("POST /v1/workflows/{action}");
        let done = client.expect(200, &line, json!({ "tag": "all" })).await;
        assert_eq!(done["done"], 1, "{action}");
        pass(5).await;
    }

    client.header("idempotency-key", "fix 7");
    for expected in [1, 0] {
        let body = json!({ "from": "total", "name_contains": "GOO" });
        assert_eq!(client.expect(200, rerun, body).await["done"], expected);
        pass(5).await;
    }
}
