//! Queues, single jobs and dead letters.

use serde_json::json;

use super::client::{Client, JOBS, NO_ID, pass};

#[tokio::test(start_paused = true)]
async fn a_paused_queue_is_listed_in_pages_and_runs_after_it_is_resumed() {
    let client = Client::new();
    let pause = "POST /v1/queues/default/pause";
    client.expect(204, pause, "").await;
    client
        .refused(
            400,
            pause,
            json!({ "reason": "x".repeat(1_025) }),
            "1024 bytes",
        )
        .await;
    client
        .expect(
            204,
            pause,
            json!({ "reason": "r", "by": "ann", "resume_after_ms": 600_000 }),
        )
        .await;
    client.start_worker();
    let jobs = [client.echo(json!(1)).await, client.echo(json!(2)).await];
    pass(10).await;
    let queue = client.get("/v1/queues").await["queues"][0].take();
    assert_eq!(
        (&queue["ready"], &queue["paused"]["by"]),
        (&json!(2), &json!("ann"))
    );
    let first = client.get("/v1/queues/default/jobs?limit=1").await;
    let next = first["next"].as_str().unwrap();
    let second = client
        .get(&format!("/v1/queues/default/jobs?after={next}"))
        .await;
    assert_eq!(
        [&first["jobs"][0]["payload"], &second["jobs"][0]["payload"]],
        [1, 2]
    );

    client
        .expect(204, "POST /v1/queues/default/resume", "")
        .await;
    while client.get(&jobs[1]).await["progress"]["text"] != "half" {
        pass(1).await;
    }
    pass(10).await;
    assert_eq!(client.get(&jobs[1]).await["output"], 2);
}

#[tokio::test(start_paused = true)]
async fn jobs_are_cancelled_by_id_or_by_name_and_run_early() {
    let client = Client::new();
    let (one, other) = (client.echo(json!(1)).await, client.echo(json!(2)).await);
    let cancel = format!("POST {one}/cancel");
    assert_eq!(client.expect(200, &cancel, "").await["cancelled"], true);
    assert_eq!(client.expect(200, &cancel, "").await["cancelled"], false);
    client
        .expect(
            204,
            "POST /v1/queues/default/cancel",
            json!({ "name": "echo" }),
        )
        .await;
    let later = client
        .expect(201, JOBS, json!({ "name": "other", "delay_ms": 60_000 }))
        .await;
    let scheduled = client.get("/v1/queues/default/jobs?state=scheduled").await;
    assert_eq!(scheduled["jobs"][0]["id"], later["id"]);
    let run = format!(
        "POST /v1/queues/default/jobs/{}/run-now",
        later["id"].as_str().unwrap()
    );
    for done in [1, 0] {
        assert_eq!(client.expect(200, &run, "").await["done"], done);
    }
    client.start_worker();
    pass(10).await;
    for job in [one, other] {
        assert_eq!(client.get(&job).await["status"], "cancelled");
    }
    for line in ["GET {}", "POST {}/cancel", "POST {}/run-now"] {
        let line = line.replace("{}", &format!("/v1/queues/default/jobs/{NO_ID}"));
        client.refused(404, &line, "", "has no job").await;
    }
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_read_retried_and_deleted() {
    let client = Client::new();
    client.start_worker();
    let job = json!({ "name": "echo", "payload": "fail", "unique_key": "k" });
    client.expect(201, JOBS, job).await;
    let (tracked, retried) = (
        client.echo(json!("fail")).await,
        client.echo(json!("retry")).await,
    );
    pass(5).await;
    assert_eq!(client.get(&tracked).await["status"], "dead: asked to fail");
    assert_eq!(
        client.get(&retried).await["errors"][0]["error"],
        "asked to retry"
    );
    let all = "/v1/queues/default/dead-letters";
    let letters = client.get(all).await["dead_letters"].take();
    let [unique, plain] = [0, 1].map(|at| format!("{all}/{}", letters[at]["id"].as_str().unwrap()));
    assert_eq!(client.get(&plain).await, letters[1]);

    client
        .expect(
            201,
            JOBS,
            json!({ "name": "echo", "unique_key": "k", "delay_ms": 600_000 }),
        )
        .await;
    client
        .refused(409, &format!("POST {unique}/retry"), "", "unique key")
        .await;
    assert_eq!(
        client.expect(200, &format!("POST {plain}/retry"), "").await["done"],
        1
    );
    pass(5).await;
    let retry = "POST /v1/queues/default/retry-dead-letters";
    client
        .refused(400, retry, json!({ "name": "other" }), "no body")
        .await;
    let retried = client.expect(200, retry, "").await;
    assert_eq!([&retried["matched"], &retried["done"]], [2, 1]);

    client.expect(200, &format!("DELETE {unique}"), "").await;
    for line in ["GET {}", "DELETE {}", "POST {}/retry"] {
        client
            .refused(404, &line.replace("{}", &unique), "", "no dead letter")
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn finished_jobs_are_found_by_the_tags_of_the_request() {
    let mut client = Client::new();
    let config = goqueue_core::Config::from_toml("finished.keep = '1d'").unwrap();
    client.queue = client.queue.with_config(config);
    client.start_worker();
    let id = client
        .expect(
            201,
            JOBS,
            json!({ "name": "echo", "payload": 1, "tags": ["a:1"] }),
        )
        .await["id"]
        .take();
    let batch =
        json!({ "name": "b", "tags": ["b:1"], "jobs": [{ "name": "echo", "payload": "fail" }] });
    client.expect(201, "POST /v1/batches", batch).await;
    pass(20).await;
    for (query, expected) in [
        ("name=echo&queue=default&since=1", json!([1, "fail"])),
        ("tag=a:1", json!([1])),
        ("tag=b:1", json!(["fail"])),
        ("outcome=dead", json!(["fail"])),
        ("name=other", json!([])),
        ("queue=other", json!([])),
        ("until=1", json!([])),
    ] {
        let page = client.get(&format!("/v1/finished-jobs?{query}")).await;
        let jobs = page["jobs"].as_array().unwrap().iter();
        let mut payloads = Vec::from_iter(jobs.map(|job| &job["payload"]));
        payloads.sort_by_key(|payload| payload.is_string());
        assert_eq!(json!(payloads), expected, "{query}");
    }
    let job = client
        .get(&format!("/v1/finished-jobs/{}", id.as_str().unwrap()))
        .await;
    assert_eq!(job["outcome"], "succeeded");
    client
        .refused(
            404,
            &format!("GET /v1/finished-jobs/{NO_ID}"),
            "",
            "no finished job",
        )
        .await;
    client
        .refused(400, "GET /v1/finished-jobs?outcome=fine", "", "fine")
        .await;
}

#[tokio::test(start_paused = true)]
async fn only_jobs_that_could_start_count_for_scaling() {
    let (client, scale) = (Client::new(), "/v1/queues/default/scale");
    let in_order = json!({ "name": "echo", "ordering_key": "k" });
    let jobs = client
        .expect(201, JOBS, json!([in_order, in_order, { "name": "echo" }]))
        .await;
    let counts = |startable, running| json!({ "queue": "default", "startable": startable, "running": running });
    assert_eq!(client.get(scale).await, counts(2, 0));
    let blocked = format!(
        "/v1/queues/default/jobs/{}",
        jobs[1]["id"].as_str().unwrap()
    );
    assert_eq!(
        client.get(&blocked).await["reasons"][0]["reason"],
        "ordering_key"
    );
    client.start_worker();
    pass(2).await;
    assert_eq!(client.get(scale).await, counts(0, 2));
}
