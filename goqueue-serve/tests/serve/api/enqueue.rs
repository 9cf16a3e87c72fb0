//! Enqueuing.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use goqueue_conformance::wrap::Op;
use goqueue_core::{Envelope, Priority, RetryPolicy};
use serde_json::{Value, json};

use super::client::{Client, JOBS, pass, text};

async fn stored(client: &Client, reply: &Value) -> Envelope {
    let id = reply["id"].as_str().unwrap().parse().unwrap();
    let info = client.queue.job("default", id).info().await.unwrap();
    Envelope::decode(&info.unwrap().body).unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_bytes_of_payload_and_output_are_unchanged() {
    let client = Client::new();
    let payload = "{\"z\": 9007199254740993,\r\n \"a\":[1.10, 1e400, \"\\u00e9\"]}";
    let job = format!(r#"{{"name":"echo","tracked_ms":60000,"payload": {payload} }}"#);
    let one = client.expect(201, JOBS, &job).await;
    let many = client.expect(201, JOBS, format!(" [{job},{job}]")).await;
    for reply in [&one, &many[1]] {
        assert_eq!(stored(&client, reply).await.payload.get(), payload);
    }
    client.start_worker();
    pass(5).await;
    let line = format!(
        "GET /v1/queues/default/jobs/{}",
        one["id"].as_str().unwrap()
    );
    let shown = text(client.send(&line, "").await).await;
    assert!(shown.contains(&format!(r#""output":{payload}"#)), "{shown}");
}

#[tokio::test(start_paused = true)]
async fn every_option_reaches_the_job() {
    let (mut client, millis) = (Client::new(), Duration::from_millis);
    client.header("traceparent", "00-1-2-01");
    let job = json!({
        "name": "echo", "queue": "default", "delay_ms": 60_000, "tracked_ms": 2, "timeout_ms": 3, "unique_for_ms": 4,
        "max_attempts": 5, "unique_by": "7", "ordering_key": "o", "priority": "high", "headers": { "a": "b" },
        "retry": { "initial_delay_ms": 6, "multiplier": 3, "max_delay_ms": 8, "jitter": 0.5 },
    });
    let first = client.expect(201, JOBS, &job).await;
    let got = stored(&client, &first).await;
    assert_eq!(got.payload.get(), "null");
    assert_eq!(got.max_attempts, Some(5));
    assert_eq!(
        [got.tracked_for, got.timeout, got.unique_for],
        [2, 3, 4].map(|n| Some(millis(n)))
    );
    assert_eq!(
        [got.unique_key.unwrap(), got.ordering_key.unwrap()],
        ["echo#7", "o"]
    );
    assert_eq!(got.priority, Priority::High);
    assert_eq!(
        json!(got.headers),
        json!({ "a": "b", "traceparent": "00-1-2-01" })
    );
    let retry = RetryPolicy::exponential(millis(6)).multiplier(3.0);
    assert_eq!(got.retry, Some(retry.max_delay(millis(8)).jitter(0.5)));
    let again = client.expect(201, JOBS, &job).await;
    assert_eq!(
        (&again["id"], &again["duplicate"]),
        (&first["id"], &json!(true))
    );

    let at = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
        * 1_000
        + 7_200_000;
    let job = json!({ "name": "echo", "at": at, "group": "g", "group_concurrency": 2, "group_rate": "3/s" });
    let got = stored(&client, &client.expect(201, JOBS, job).await).await;
    let scheduled = client.get("/v1/queues/default/jobs?state=scheduled").await;
    let due_in = |at: usize| scheduled["jobs"][at]["due_in_ms"].as_u64().unwrap();
    assert!((59_000..=60_001).contains(&due_in(0)) && (3_600_000..=7_200_001).contains(&due_in(1)));
    let group = got.group.unwrap();
    assert_eq!(
        (&*group.key, group.concurrency, group.rate.is_some()),
        ("g", Some(2), true)
    );

    let job = json!({ "name": "echo", "unique_key": "k", "replace": true });
    let [old, new] = [
        client.expect(201, JOBS, &job).await,
        client.expect(201, JOBS, &job).await,
    ];
    assert_ne!(old["id"], new["id"]);
    assert_eq!(client.ready().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_list_takes_one_call_and_an_invalid_one_stores_nothing() {
    let client = Client::new();
    let mut jobs = vec![json!({ "name": "echo" }); 100];
    assert_eq!(
        client
            .expect(201, JOBS, json!(jobs))
            .await
            .as_array()
            .unwrap()
            .len(),
        100
    );
    assert_eq!(client.expect(201, JOBS, "[]").await, json!([]));
    jobs[99] = json!({ "name": "no spaces" });
    client
        .refused(400, JOBS, json!(jobs), "invalid job name `no spaces`")
        .await;
    jobs[99] = json!({ "name": "echo", "unique_key": "k", "replace": true });
    client
        .refused(422, JOBS, json!(jobs), "replace in a list")
        .await;
    jobs.resize(1_001, json!({ "name": "echo" }));
    client
        .refused(400, JOBS, json!(jobs), "at most 1000 items")
        .await;
    assert_eq!(client.faults.calls(Op::Push), 1);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_with_an_idempotency_key_stores_nothing_for_a_day() {
    let mut client = Client::new();
    client.header("idempotency-key", "order 7");
    let jobs = json!([{ "name": "echo", "payload": 1 }, { "name": "echo", "payload": 2 }]);
    client.faults.lose(Op::Push, 1);
    client.expect(503, JOBS, &jobs).await;
    assert_eq!(client.ready().await, 2);
    let second = client.expect(201, JOBS, &jobs).await;
    assert_eq!(stored(&client, &second[1]).await.payload.get(), "2");
    assert_eq!(client.ready().await, 2);

    let worker = goqueue_core::Worker::builder(&client.queue).only_registered();
    let report = worker
        .register::<super::client::Echo>()
        .build()
        .unwrap()
        .drain()
        .await;
    assert_eq!(report.unwrap().finished, 2);
    pass(23 * 3_600).await;
    client.header("idempotency-key", "\"order 7\"");
    assert_eq!(client.expect(201, JOBS, &jobs).await, second);
    assert_eq!(client.ready().await, 0);
    pass(2 * 3_600).await;
    assert_eq!(client.expect(201, JOBS, &jobs[0]).await["duplicate"], false);

    client
        .refused(
            400,
            JOBS,
            json!({ "name": "echo", "unique_key": "k" }),
            "unique_for_ms",
        )
        .await;
    for key in ["", &"k".repeat(201)] {
        client.header("idempotency-key", key);
        client.refused(400, JOBS, &jobs, "1 to 200").await;
    }
}

#[tokio::test(start_paused = true)]
async fn bad_input_gets_a_problem_that_names_it() {
    let client = Client::new();
    let nested = |levels| {
        format!(
            r#""payload":{}"[\"{{"{}"#,
            "[".repeat(levels),
            "]".repeat(levels)
        )
    };
    for (fields, expected) in [
        (r#""delay":5"#, "unknown field `delay`"),
        (r#""delay_ms":-1"#, "`delay_ms`: expected 0 or more"),
        (r#""delay_ms":18446744073709551615"#, "200 years"),
        (r#""delay_ms":1,"at":1"#, "either `delay_ms` or `at`"),
        (
            r#""unique_key":"a","unique_by":"b""#,
            "either `unique_key` or `unique_by`",
        ),
        (r#""queue":"other""#, "the queue of the path"),
        (r#""priority":"urgent""#, "`urgent`"),
        (r#""max_attempts":0"#, "at least 1"),
        (
            r#""retry":{"initial_delay_ms":1,"jitter":2}"#,
            "expected 0 to 1, got 2",
        ),
        (r#""payload":{"#, "EOF"),
        (&nested(100), "at most 100 levels"),
    ] {
        client
            .refused(
                400,
                JOBS,
                format!(r#"{{"name":"echo",{fields}}}"#),
                expected,
            )
            .await;
    }
    for (line, expected) in [
        ("POST /v1/queues/a%20b/jobs", "invalid queue name `a b`"),
        ("POST /v1/queues/%FF/jobs", "UTF-8"),
        ("GET /v1/queues/a/jobs/7", "invalid job id `7`"),
        (
            "GET /v1/queues/a/jobs?limit=201",
            "expected 1 to 200, got 201",
        ),
        ("GET /v1/queues/a/jobs?limit=many", "limit"),
        ("GET /v1/queues/a/jobs?state=dead", "invalid job state"),
        ("GET /v1/batches?after=%00", "invalid `after`"),
    ] {
        client
            .refused(400, line, r#"{"name":"echo"}"#, expected)
            .await;
    }
    assert_eq!(client.faults.calls(Op::Push), 0);
    client
        .expect(201, JOBS, format!(r#"{{"name":"echo",{}}}"#, nested(99)))
        .await;
}
