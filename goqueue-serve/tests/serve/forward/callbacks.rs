//! Jobs that are parked by a 202.

use std::time::Duration;

use axum::{Router, body::Body};
use goqueue_conformance::wrap::Op;
use goqueue_core::{
    JobOutcome, Queue, QueueName, dead_letter::DeadReason, driver::Selection, state::MAX_OUTPUT,
};
use goqueue_serve::{Callbacks, Endpoint};
use http::Request;
use tower::ServiceExt;

use super::{PUBLIC_URL, RETRIED, Rig};

/// Posts to a new service, as after a restart, and returns the status.
pub(super) async fn post(queue: &Queue, url: &str, body: &str) -> u16 {
    let path = format!("/{}", url.strip_prefix(PUBLIC_URL).unwrap());
    let request = Request::post(path)
        .body(Body::from(body.to_owned()))
        .unwrap();
    let reply = Router::from(Callbacks::new(queue)).oneshot(request).await;
    reply.unwrap().status().as_u16()
}

impl Rig {
    /// Replies to the next request with 202, and returns its callback once the job is parked.
    pub(super) async fn park(&mut self, attempt: u32) -> String {
        let call = self.call().await;
        assert_eq!(call.json()["attempt"], attempt);
        let url = call.callback();
        call.reply("202 Accepted", "").await;
        assert!(matches!(self.run().await.0, JobOutcome::Snoozed(_)));
        url
    }
}

#[tokio::test]
async fn a_parked_job_gets_its_output_once_also_after_a_restart() {
    let mut rig = Rig::new().await;
    let worker = rig.start(rig.endpoint());
    let id = rig.enqueue(1).await;
    let url = rig.park(1).await;
    worker.abort();
    assert_eq!(worker.ended().await.abandoned, 0);

    assert_eq!(
        post(&rig.queue, &url, r#"{"output": [9007199254740993]}"#).await,
        202
    );
    assert_eq!(post(&rig.queue, &url, r#"{"output": 2}"#).await, 410);
    let worker = rig.start(rig.endpoint());
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
    assert_eq!(rig.output(id).await, "[9007199254740993]");
    worker.shutdown();
    worker.ended().await;
    assert!(rig.queue.steps(id).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_callback_may_come_before_the_202() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let id = rig.enqueue(1).await;
    let call = rig.call().await;
    assert_eq!(
        post(&rig.queue, &call.callback(), r#"{"output": "early"}"#).await,
        202
    );
    call.reply("202 Accepted", "").await;
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
    assert_eq!(rig.output(id).await, r#""early""#);
}

#[tokio::test]
async fn a_callback_reaches_only_its_own_attempt() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let id = rig.enqueue(5).await;
    let first = rig.park(1).await;
    assert_eq!(
        post(&rig.queue, &first, r#"{"error": "no toner"}"#).await,
        202
    );
    assert_eq!(
        rig.run().await,
        (RETRIED, "endpoint answered with an error: no toner".into())
    );
    let call = rig.call().await;
    let second = call.callback();
    call.reply("500 X", "").await;
    assert_eq!(rig.run().await.0, RETRIED);

    let third = rig.park(3).await;
    assert_eq!(post(&rig.queue, &first, "{}").await, 410);
    assert_eq!(post(&rig.queue, &second, "{}").await, 202);
    let refusal = r#"{"error": "no such page", "permanent": true}"#;
    assert_eq!(post(&rig.queue, &third, refusal).await, 202);
    let dead = JobOutcome::Dead(DeadReason::Permanent);
    assert_eq!(
        rig.run().await,
        (dead, "endpoint answered with an error: no such page".into())
    );

    // A requeued dead letter starts at attempt 1, with a new request.
    let (inspect, name) = (
        rig.queue.inspect().unwrap(),
        QueueName::new("default").unwrap(),
    );
    assert_eq!(
        inspect
            .requeue_dead(&name, Selection::Ids(vec![id]))
            .await
            .unwrap(),
        1
    );
    let fourth = rig.park(1).await;
    assert_eq!(post(&rig.queue, &fourth, r#"{"output": 4}"#).await, 202);
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
    assert_eq!(rig.output(id).await, "4");
}

#[tokio::test]
async fn a_late_callback_is_refused_and_the_job_is_retried() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint().callback_timeout(Duration::from_millis(20)));
    rig.enqueue(2).await;
    let call = rig.call().await;
    let url = call.callback();
    call.reply("202 Accepted", "").await;
    let mut run = rig.run().await;
    while let JobOutcome::Snoozed(_) = run.0 {
        run = rig.run().await;
    }
    assert_eq!(
        run,
        (RETRIED, "no callback from the endpoint within 20ms".into())
    );
    assert_eq!(post(&rig.queue, &url, "{}").await, 410);
    let call = rig.call().await;
    assert!(call.json()["attempt"] == 2 && call.callback() != url);
}

#[tokio::test]
async fn a_bad_callback_changes_nothing() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    let id = rig.enqueue(1).await;
    let url = rig.park(1).await;
    let (base, token) = url.split('?').next().unwrap().rsplit_once('/').unwrap();
    let mac = token.split_once('_').unwrap().1;
    for token in [
        "none",
        &token[..token.len() - 3],
        &format!("{id}_{mac}"),
        "a_%",
    ] {
        assert_eq!(
            post(&rig.queue, &format!("{base}/{token}"), "{}").await,
            404,
            "{token}"
        );
    }
    assert_eq!(
        post(&Rig::new().await.queue, &url, "{}").await,
        404,
        "another backend"
    );
    for body in [
        "",
        "[]",
        "{",
        r#"{"result":1}"#,
        r#"{"error":1}"#,
        r#"{"output":1,"error":""}"#,
        r#"{"permanent":true}"#,
        r#"{"progress":0.5}"#,
    ] {
        assert_eq!(post(&rig.queue, &url, body).await, 400, "{body}");
    }
    let output = |size: usize| format!(r#"{{"output":"{}"}}"#, "x".repeat(size - 13));
    let forged = url.replace("?ticket=e", "?ticket=f");
    assert_eq!(post(&rig.queue, &forged, "{}").await, 404);
    assert_eq!(post(&rig.queue, &url, &output(MAX_OUTPUT)).await, 202);
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
}

#[tokio::test]
async fn a_callback_that_was_not_stored_can_be_repeated() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(1).await;
    let url = rig.park(1).await;
    rig.faults.fail(Op::StateWrite, usize::MAX);
    assert_eq!(post(&rig.queue, &url, "{}").await, 503);
    rig.faults.fail(Op::StateWrite, 0);
    assert_eq!(post(&rig.queue, &url, "{}").await, 202);
    assert_eq!(rig.run().await.0, JobOutcome::Succeeded);
}

#[tokio::test]
async fn a_state_store_that_is_away_costs_no_attempt() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint());
    rig.enqueue(1).await;
    let call = rig.call().await;
    rig.faults.fail(Op::State, usize::MAX);
    call.reply("202 Accepted", "").await;
    assert_eq!(
        rig.run().await.0,
        JobOutcome::Snoozed(Duration::from_secs(5))
    );
}

#[tokio::test]
async fn a_202_without_a_callback_is_permanent() {
    let mut rig = Rig::new().await;
    rig.start(Endpoint::new(rig.url()));
    rig.enqueue(5).await;
    rig.call().await.reply("202 Accepted", "").await;
    let (outcome, error) = rig.run().await;
    assert_eq!(outcome, JobOutcome::Dead(DeadReason::Permanent));
    assert!(error.ends_with("`public_url` is not set"), "{error}");
}

#[tokio::test]
async fn jobs_that_do_not_park_share_their_reads_and_write_nothing() {
    let rig = Rig::new().await;
    for _ in 0..32 {
        rig.queue.enqueue_raw("ocr.page", "1").await.unwrap();
    }
    rig.faults.slow(Op::State, Duration::from_millis(100));
    rig.start(rig.endpoint());
    let mut calls = Vec::new();
    for _ in 0..32 {
        calls.push(rig.call().await);
    }
    let (reads, writes) = (
        rig.faults.calls(Op::State),
        rig.faults.calls(Op::StateWrite),
    );
    assert!(reads < 32 && writes < 8, "{reads} reads, {writes} writes");
}
