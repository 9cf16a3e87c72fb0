//! Server-sent events.

use axum::response::Response;
use goqueue_conformance::wrap::Op;
use goqueue_serve::Api;
use serde_json::{Value, json};

use super::client::{Client, JOBS, NO_ID, pass, text};

async fn events(reply: Response) -> Vec<Value> {
    assert_eq!(reply.headers()["content-type"], "text/event-stream");
    let text = text(reply).await;
    let events = text
        .split_terminator("\n\n")
        .filter(|event| !event.starts_with(':'));
    let data = events.map(|event| event.strip_prefix("event: status\ndata: ").unwrap());
    data.map(|data| serde_json::from_str(data).unwrap())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_job_reports_its_progress_and_ends_with_its_output() {
    let client = Client::new();
    let job = "{\"name\":\"echo\",\"tracked_ms\":60000,\"payload\":[\r\n9007199254740993]}";
    let id = client.expect(201, JOBS, job).await["id"].take();
    let line = format!(
        "GET /v1/queues/default/jobs/{}/events",
        id.as_str().unwrap()
    );
    let seen = tokio::spawn(events(client.send(&line, "").await));
    client.start_worker();
    let mut seen = seen.await.unwrap();
    seen.retain(|event| event["status"] != "running" || event["progress"].is_object());
    let progress = json!({ "done": 1, "total": 2, "text": "half" });
    let expected = [
        json!({ "status": "waiting", "ended": false, "progress": null, "output": null }),
        json!({ "status": "running", "ended": false, "progress": progress, "output": null }),
        json!({ "status": "done", "ended": true, "progress": null, "output": [9_007_199_254_740_993_u64] }),
    ];
    assert_eq!(seen, expected);
    assert_eq!(events(client.send(&line, "").await).await, expected[2..]);
}

#[tokio::test(start_paused = true)]
async fn batches_and_workflows_report_until_they_end() {
    let client = Client::new();
    client.start_worker();
    let job = json!({ "name": "echo" });
    for (kind, member) in [
        ("batches", job.clone()),
        ("workflows", json!({ "name": "a", "job": job })),
    ] {
        let new = json!({ "name": "n", "jobs": [member] });
        let id = client.expect(201, &format!("POST /v1/{kind}"), new).await["id"].take();
        let line = format!("GET /v1/{kind}/{}/events", id.as_str().unwrap());
        let seen = events(client.send(&line, "").await).await;
        assert_eq!(seen[0]["pending"], 1);
        assert_eq!(seen.last().unwrap()["state"], "succeeded");
    }
    for kind in ["queues/default/jobs", "batches", "workflows"] {
        client
            .refused(404, &format!("GET /v1/{kind}/{NO_ID}/events"), "", NO_ID)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn streams_share_a_poll_are_limited_and_end_at_a_shutdown() {
    let client = Client::of(|queue| Api::unguarded(queue).max_streams(1_000));
    let line = format!("GET {}/events", client.echo(json!(1)).await);
    let (mut open, mut reads) = (Vec::new(), Vec::new());
    for count in [1, 1_000] {
        while open.len() < count {
            open.push(tokio::spawn(events(client.send(&line, "").await)));
        }
        pass(5).await;
        let before = client.faults.calls(Op::State);
        pass(10).await;
        reads.push(client.faults.calls(Op::State) - before);
    }
    assert_eq!(reads, [20, 20]);
    client
        .refused(503, &line, "", "too many open streams")
        .await;
    open.pop().unwrap().abort();
    pass(1).await;
    open.push(tokio::spawn(events(client.send(&line, "").await)));

    client.api.close_streams();
    for stream in open {
        assert_eq!(stream.await.unwrap().len(), 1);
    }
}
