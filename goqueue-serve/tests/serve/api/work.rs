//! Signals, messages, batches, workflows and schedules.

use serde_json::json;

use super::client::{Client, NO_ID, pass};

#[tokio::test(start_paused = true)]
async fn the_first_signal_wakes_its_job() {
    let (client, signal) = (Client::new(), "POST /v1/signals/a%2Fb?keep_ms=60000");
    client.start_worker();
    let job = client.echo(json!("wait")).await;
    pass(5).await;
    assert_eq!(client.get(&job).await["steps"][0]["signal"], "a/b");
    assert_eq!(client.expect(200, signal, 7).await["changed"], true);
    assert_eq!(client.expect(200, signal, "").await["changed"], false);
    pass(5).await;
    assert_eq!(client.get(&job).await["output"], 7);
    client
        .refused(400, signal, json!("x".repeat(50_000)), "49152 bytes")
        .await;
    client.expect(200, "DELETE /v1/signals/a%2Fb", "").await;
    client
        .refused(404, "DELETE /v1/signals/a%2Fb", "", "no signal")
        .await;
}

#[tokio::test(start_paused = true)]
async fn messages_arrive_in_order_and_once_for_their_key() {
    let (mut client, message) = (Client::new(), "POST /v1/messages/a%2Fb");
    client.start_worker();
    let job = client.echo(json!("receive")).await;
    pass(5).await;
    assert_eq!(client.get(&job).await["steps"][0]["message"], "a/b");
    for (id, value, is_duplicate) in [("a", 7, false), ("a", 7, true), ("b", 8, false)] {
        client.header("idempotency-key", id);
        assert_eq!(
            client.expect(200, message, value).await["duplicate"],
            is_duplicate
        );
    }
    pass(5).await;
    assert_eq!(client.get(&job).await["output"], json!([7, 8]));
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_created_once_for_its_key_and_enqueues_its_callbacks() {
    let mut client = Client::new();
    let callback = |queue| json!({ "name": "echo", "queue": queue });
    let batch = json!({
        "name": "import", "jobs": [{ "name": "echo" }, { "name": "echo", "payload": "fail" }],
        "on_success": callback("success"), "on_end": callback("end"), "on_first_failure": callback("failure"),
        "deadline_ms": 60_000, "keep_ms": 60_000,
    });
    client.header("idempotency-key", "7");
    let created = client.expect(201, "POST /v1/batches", &batch).await;
    assert_eq!(
        client.expect(201, "POST /v1/batches", &batch).await,
        created
    );
    assert_eq!(client.ready().await, 2);
    client.start_worker();
    pass(10).await;
    let path = format!("/v1/batches/{}", created["id"].as_str().unwrap());
    let shown = client.get(&path).await;
    assert_eq!([&shown["state"], &shown["key"]], ["failed", "7"]);
    assert_eq!(client.get("/v1/batches").await["batches"], json!([shown]));
    for (queue, ready) in [("success", 0), ("end", 1), ("failure", 1)] {
        assert_eq!(
            client.get(&format!("/v1/queues/{queue}")).await["ready"],
            ready
        );
    }
    for (field, setting) in [("keep_ms", "`keep`"), ("deadline_ms", "`deadline`")] {
        let invalid = json!({ "name": "n", "jobs": [], field: 0 });
        client
            .refused(400, "POST /v1/batches", invalid, setting)
            .await;
    }

    let other = json!({ "name": "n", "key": "own", "jobs": [callback("idle")] });
    let other = client.expect(201, "POST /v1/batches", other).await;
    let cancel = format!("POST /v1/batches/{}/cancel", other["id"].as_str().unwrap());
    assert_eq!(client.expect(200, &cancel, "").await["cancelled"], true);
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_workflow_wait_for_each_other() {
    let client = Client::new();
    let mut flow = json!({ "name": "order", "jobs": [
        { "name": "charge", "job": { "name": "echo", "payload": "fail" } },
        { "name": "ship", "job": { "name": "echo" }, "after": ["charge"] },
        { "name": "log", "job": { "name": "echo", "queue": "idle" }, "after_end": ["charge"] },
    ]});
    let id = client.expect(201, "POST /v1/workflows", &flow).await["id"].take();
    let path = format!("/v1/workflows/{}", id.as_str().unwrap());
    client.start_worker();
    pass(10).await;
    let jobs = client.get(&path).await["jobs"].take();
    assert_eq!(
        [0, 1, 2].map(|at| &jobs[at]["state"]),
        ["dead", "skipped", "enqueued"]
    );
    assert_eq!(
        client.expect(200, &format!("POST {path}/cancel"), "").await["cancelled"],
        true
    );

    flow["jobs"][1]["after"] = json!(["log"]);
    client
        .refused(
            400,
            "POST /v1/workflows",
            flow,
            "for `ship` to wait for, got `log`",
        )
        .await;
    assert_eq!(
        client.get("/v1/workflows").await["workflows"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    client
        .refused(
            404,
            &format!("GET /v1/workflows/{NO_ID}"),
            "",
            "no workflow",
        )
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_workflow_names_its_dead_part() {
    let client = Client::new();
    let job = json!({ "name": "pages", "job": { "name": "echo", "payload": "split" } });
    let flow = json!({ "name": "scan", "jobs": [job] });
    let id = client.expect(201, "POST /v1/workflows", flow).await["id"].take();
    client.start_worker();
    pass(10).await;

    let path = format!("/v1/workflows/{}?why=true", id.as_str().unwrap());
    let part = client.get(&path).await["jobs"][0]["undone"][0].take();
    assert_eq!(part["why"], "It failed: asked to fail");

    let [queue, id] = ["queue", "id"].map(|field| part[field].as_str().unwrap());
    let path = format!("/v1/queues/{queue}/dead-letters/{id}");
    assert!(client.get(&path).await["batch"].is_string());
    client.expect(200, &format!("POST {path}/retry"), "").await;
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_set_run_paused_and_deleted() {
    let (client, path) = (Client::new(), "/v1/schedules/digest:7");
    let (put, job) = (
        format!("PUT {path}"),
        json!({ "name": "echo", "queue": "mail" }),
    );
    let yearly = json!({
        "job": job, "cron": "0 0 8 1 1 * 2100", "timezone": "Europe/Berlin",
        "catch_up": { "all": 3 }, "overlap": "allow", "jitter_ms": 5,
    });
    let set = client.expect(200, &put, yearly).await;
    assert_eq!(
        [&set["schedule"], &set["queue"]],
        ["0 0 8 1 1 * 2100 Europe/Berlin", "mail"]
    );
    for (prefix, expected) in [("digest:", json!([set])), ("other", json!([]))] {
        assert_eq!(
            client.get(&format!("/v1/schedules?prefix={prefix}")).await["schedules"],
            expected
        );
    }
    client.start_worker();
    client.expect(204, &format!("POST {path}/run"), "").await;
    pass(15).await;
    assert_eq!(client.get("/v1/queues/mail").await["ready"], 1);

    let past = json!({ "job": job, "cron": "0 0 0 1 1,2 * 2020" });
    client.expect(200, "PUT /v1/schedules/past", past).await;
    let backfill = "POST /v1/schedules/past/backfill";
    let both = json!(["2020-01-01T00:00:00+00:00", "2020-02-01T00:00:00+00:00"]);
    for (dry_run, runs) in [(true, &both), (false, &both), (false, &json!([]))] {
        let period = json!({ "from": 0, "dry_run": dry_run });
        assert_eq!(client.expect(200, backfill, period).await["runs"], *runs);
    }
    let unknown = "POST /v1/schedules/none/backfill";
    client
        .refused(404, unknown, json!({ "from": 0 }), "no schedule")
        .await;
    client.expect(204, "DELETE /v1/schedules/past", "").await;

    for (change, is_paused) in [("pause", true), ("resume", false)] {
        client
            .expect(204, &format!("POST {path}/{change}"), "")
            .await;
        assert_eq!(client.get(path).await["paused"], is_paused);
    }
    let hourly = client
        .expect(200, &put, json!({ "job": job, "every_ms": 3_600_000 }))
        .await;
    assert_eq!(hourly["schedule"], "every 1h");
    client
        .refused(
            400,
            &put,
            json!({ "job": job }),
            "either `cron` or `every_ms`",
        )
        .await;
    client
        .refused(400, &put, json!({ "job": job, "cron": "often" }), "often")
        .await;

    client.expect(204, &format!("DELETE {path}"), "").await;
    for line in ["GET {}", "DELETE {}", "POST {}/run"] {
        client
            .refused(404, &line.replace("{}", path), "", "no schedule `digest:7`")
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_workflow_has_a_result_and_a_rerun() {
    let mut client = Client::new();
    let mut config = client.queue.config().clone();
    config.finished.keep = Some(std::time::Duration::from_secs(3600));
    client.queue = client.queue.with_config(config);

    let create = async |payload| {
        let job = json!({ "name": "ask", "job": { "name": "echo", "payload": payload } });
        let flow = json!({ "name": "summary", "jobs": [job] });
        let id = client.expect(201, "POST /v1/workflows", flow).await["id"].take();
        format!("/v1/workflows/{}", id.as_str().unwrap())
    };
    let result = async |path: &str| {
        let link = format!("{path}/result?job=ask&wait_ms=5000");
        client.get(&link).await
    };
    let (good, bad) = (create(json!([7])).await, create(json!("fail")).await);
    let (rerun, from) = (format!("POST {good}/rerun"), json!({ "from": "ask" }));
    assert_eq!(result(&good).await["state"], "running");
    client.refused(409, &rerun, &from, "still running").await;

    client.start_worker();
    let succeeded = json!({ "state": "succeeded", "output": [7], "error": null });
    assert_eq!(result(&good).await, succeeded);
    let error = result(&bad).await["error"].take();
    assert!(error.as_str().unwrap().starts_with("job `ask` is dead"));
    assert_eq!(client.get(&bad).await["error"], error);

    let unknown = json!({ "from": "other" });
    client.refused(400, &rerun, unknown, "`other`").await;
    let id = client.expect(201, &rerun, from).await["id"].take();
    let again = format!("/v1/workflows/{}", id.as_str().unwrap());
    assert_eq!(result(&again).await, succeeded);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_has_a_start_and_an_end() {
    let (client, set) = (Client::new(), "PUT /v1/schedules/pay");
    let start = 4_000_000_000_123_u64;
    let rule = |end| json!({ "job": { "name": "echo" }, "every_ms": 60_000, "starts_at": start, "ends_at": end });

    client
        .refused(400, set, rule(start - 1), "not before")
        .await;
    let stored = client.expect(200, set, rule(start + 1)).await;
    let times = ["next", "starts_at", "ends_at"].map(|name| &stored[name]);
    assert_eq!(times, [start, start, start + 1]);
}
