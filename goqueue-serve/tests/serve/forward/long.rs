//! The bound, the progress, the cancellation and the end of jobs that were answered with 202.

use std::time::Duration;

use goqueue_conformance::wrap::Op;
use goqueue_core::{
    BatchState, JobOutcome, JobStatus, backlog::Reason, dead_letter::DeadReason, limit::Limit,
    state::Progress,
};
use serde_json::json;

use super::{HANG, HOUR, RETRIED, Rig, callbacks::post, until};

pub(super) const BEAT: &str = r#"{"progress": {}}"#;

pub(super) async fn pass(time: Duration) {
    tokio::time::pause();
    tokio::time::sleep(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn workers_share_the_bound_on_accepted_jobs() {
    let mut rig = Rig::new().await;
    for _ in 0..2 {
        rig.start(rig.endpoint().max_accepted(3));
    }
    let mut last = None;
    for _ in 0..20 {
        last = Some(rig.enqueue(1).await);
    }
    let mut urls = Vec::new();
    for _ in 0..3 {
        let call = rig.call().await;
        urls.push(call.callback());
        call.reply("202 Accepted", "").await;
    }
    until(async || {
        let reasons = rig
            .queue
            .why_waiting("default", last.unwrap())
            .await
            .unwrap();
        let stats = rig.stats("default").await;
        matches!(reasons.as_deref(), Some([Reason::EndpointFull { .. }]))
            && (stats.ready, stats.scheduled) == (17, 3)
    })
    .await;
    // A result frees a place, and so does any other reply.
    assert_eq!(post(&rig.queue, &urls[0], "{}").await, 202);
    for _ in 0..17 {
        rig.call().await.reply("200 OK", "").await;
    }
    let mut succeeded = 0;
    while succeeded < 18 {
        succeeded += usize::from(rig.run().await.0 == JobOutcome::Succeeded);
    }
}

#[tokio::test]
async fn the_place_of_a_job_without_a_callback_expires() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint().max_accepted(1).callback_timeout(HOUR));
    rig.enqueue(1).await;
    rig.park(1).await;
    let next = rig.enqueue(1).await;
    pass(HOUR - HANG / 2).await;
    assert_eq!(
        rig.queue.job("default", next).status().await.unwrap(),
        JobStatus::Waiting
    );
    pass(HANG / 2 - Duration::from_secs(1)).await;
    assert_eq!(rig.call().await.json()["id"], next.to_string());
}

#[tokio::test]
async fn progress_is_shown_and_extends_the_time_for_the_callback() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint().callback_timeout(HANG));
    let id = rig.enqueue(1).await;
    let (url, job) = (rig.park(1).await, rig.queue.job("default", id));
    let progress = json!({ "progress": { "done": 1.0, "total": 3, "text": "page 1" } });
    assert_eq!(post(&rig.queue, &url, &progress.to_string()).await, 202);
    let progress = Progress {
        done: 1,
        total: 3,
        text: "page 1".into(),
    };
    for _ in 0..20 {
        pass(HANG / 2).await;
        assert_eq!(post(&rig.queue, &url, BEAT).await, 202);
        assert_eq!(
            job.status().await.unwrap(),
            JobStatus::Running(Some(progress.clone()))
        );
    }
    assert_eq!(rig.queue.steps(id).await.unwrap().len(), 2);
    assert_eq!(post(&rig.queue, &url, r#"{"output": 7}"#).await, 202);
    assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
    assert_eq!(rig.output(id).await, "7");
    assert_eq!(post(&rig.queue, &url, BEAT).await, 410);
}

#[tokio::test]
async fn a_job_fails_when_its_heartbeats_stop() {
    let mut rig = Rig::new().await;
    rig.start(rig.endpoint().callback_timeout(HANG));
    rig.enqueue(1).await;
    let url = rig.park(1).await;
    pass(HANG / 2).await;
    assert_eq!(post(&rig.queue, &url, BEAT).await, 202);
    pass(HANG * 3 / 4).await;
    assert_eq!(rig.stats("default").await.dead, 0);
    assert_eq!(post(&rig.queue, &url, r#"{"result": 1}"#).await, 400);
    pass(HANG / 4).await;
    let (outcome, error) = rig.real_run().await;
    assert_eq!(outcome, JobOutcome::Dead(DeadReason::Exhausted));
    assert!(
        error.starts_with("no valid callback") && error.contains("unknown field `result`"),
        "{error}"
    );
    assert_eq!(post(&rig.queue, &url, BEAT).await, 410);
}

#[tokio::test]
async fn each_kind_of_cancellation_reaches_the_endpoint_and_frees_its_place() {
    for (kind, body) in [
        ("id", BEAT),
        ("id", "{}"),
        ("name", BEAT),
        ("batch", BEAT),
        ("purge", BEAT),
    ] {
        let mut rig = Rig::new().await;
        rig.start(rig.endpoint().max_accepted(1));
        let batch = rig
            .queue
            .batch("b")
            .enqueue_all([rig.queue.enqueue_raw("ocr.page", "1")]);
        let (batch, call) = (batch.await.unwrap(), rig.call().await);
        let (url, id) = (
            call.callback(),
            call.json()["id"].as_str().unwrap().parse().unwrap(),
        );
        call.reply("202 Accepted", "").await;
        rig.run().await;
        // A cancellation by name applies to the jobs of earlier milliseconds.
        pass(Duration::from_secs(1)).await;
        assert_eq!(post(&rig.queue, &url, BEAT).await, 202);
        match kind {
            "id" => drop(rig.queue.job("default", id).cancel().await.unwrap()),
            "name" => rig.queue.cancel_named("default", "ocr.page").await.unwrap(),
            "batch" => assert!(batch.cancel().await.unwrap()),
            _ => drop(
                rig.queue
                    .inspect()
                    .unwrap()
                    .purge(&goqueue_core::QueueName::new("default").unwrap())
                    .await
                    .unwrap(),
            ),
        }
        assert_eq!(post(&rig.queue, &url, body).await, 410, "{kind}");
        rig.queue.enqueue_raw("ocr.other", "1").await.unwrap();
        assert_eq!(rig.call().await.json()["name"], "ocr.other");
    }
}

#[tokio::test]
async fn a_callback_ends_its_job_although_the_rate_is_used_up() {
    let mut rig = Rig::new().await;
    let limit = Limit::new(["default"]).rate("5/1h".parse().unwrap());
    rig.queue.set_limit("api", limit).await.unwrap();
    let worker = rig.start(rig.endpoint());
    let job = || {
        rig.queue
            .enqueue_raw("ocr.page", "1")
            .tracked(HOUR)
            .max_attempts(1)
    };
    let batch = rig.queue.batch("b").enqueue_all([job()]).await.unwrap();
    let mut ids = Vec::new();
    for job in [
        job().unique_key("k").unique_for(HOUR),
        job().ordering_key("o"),
        job(),
        job(),
    ] {
        ids.push(job.await.unwrap().id());
    }
    let mut urls = std::collections::BTreeMap::new();
    for _ in 0..5 {
        let call = rig.call().await;
        urls.insert(
            call.json()["id"].as_str().unwrap().to_owned(),
            call.callback(),
        );
        call.reply("202 Accepted", "").await;
        rig.run().await;
    }
    for _ in 0..100 {
        rig.enqueue(1).await;
    }
    worker.shutdown();
    worker.ended().await;
    rig.start(rig.endpoint());

    let bodies = [
        "{}",
        r#"{"output": 7}"#,
        r#"{"error": "no", "permanent": true}"#,
        r#"{"error": "no"}"#,
    ];
    for (id, body) in ids.iter().zip(bodies) {
        assert_eq!(
            post(&rig.queue, &urls.remove(&id.to_string()).unwrap(), body).await,
            202
        );
    }
    assert_eq!(
        post(&rig.queue, &urls.pop_first().unwrap().1, "{}").await,
        202
    );
    assert_eq!(batch.wait(HANG).await.unwrap().state, BatchState::Succeeded);
    // The job with `unique_for` leaves as well, and keeps its key.
    until(async || {
        let stats = rig.stats("default").await;
        (stats.ready, stats.dead) == (100, 2)
    })
    .await;
    assert_eq!(
        rig.queue
            .job("default", ids[0])
            .result::<()>(HANG)
            .await
            .ok(),
        Some(())
    );
    assert_eq!(rig.output(ids[1]).await, "7");
    let again = rig.queue.enqueue_raw("ocr.page", "1").unique_key("k");
    assert!(again.await.unwrap().is_duplicate());
}

#[tokio::test]
async fn only_requests_use_up_a_rate() {
    let mut rig = Rig::new().await;
    let limit = Limit::new(["default"]).rate("3/1h".parse().unwrap());
    rig.queue.set_limit("api", limit).await.unwrap();
    rig.start(rig.endpoint());
    rig.enqueue(3).await;
    for attempt in 1..=2 {
        let url = rig.park(attempt).await;
        assert_eq!(post(&rig.queue, &url, r#"{"error": "no"}"#).await, 202);
        assert_eq!(rig.run().await.0, RETRIED);
    }
    assert_eq!(rig.call().await.json()["last_attempt"], true);
}

#[tokio::test]
async fn an_output_that_is_too_large_only_fails_a_job_that_needs_it() {
    for size in [60_000, 6_000_000] {
        for is_tracked in [true, false] {
            let mut rig = Rig::new().await;
            rig.start(rig.endpoint());
            let job = rig.queue.enqueue_raw("ocr.page", "1");
            if is_tracked { job.tracked(HOUR) } else { job }
                .await
                .unwrap();
            let (url, body) = (rig.park(1).await, json!({ "output": "x".repeat(size) }));
            let (status, run) = (
                post(&rig.queue, &url, &body.to_string()).await,
                rig.run().await,
            );
            let error = "output of the callback is too large: limit is 49152 bytes";
            assert_eq!(
                (status, run),
                match is_tracked {
                    true => (413, (JobOutcome::Dead(DeadReason::Permanent), error.into())),
                    false => (202, (JobOutcome::Succeeded, String::new())),
                }
            );
        }
    }
}

#[tokio::test]
async fn a_callback_counts_although_the_worker_was_lost_before_the_202() {
    for first in ["{}", BEAT] {
        let mut rig = Rig::new().await;
        let worker = rig.start(rig.endpoint());
        rig.enqueue(1).await;
        let call = rig.call().await;
        rig.faults.fail(Op::Settle, usize::MAX);
        worker.abort();
        worker.ended().await;
        assert_eq!(post(&rig.queue, &call.callback(), first).await, 202);
        pass(HANG * 2).await;
        rig.faults.fail(Op::Settle, 0);
        while rig.runs.1.try_recv().is_ok() {}
        rig.start(rig.endpoint());
        if first == BEAT {
            assert!(matches!(rig.real_run().await.0, JobOutcome::Snoozed(_)));
            assert_eq!(post(&rig.queue, &call.callback(), "{}").await, 202);
        }
        assert_eq!(rig.real_run().await.0, JobOutcome::Succeeded);
    }
}

#[tokio::test]
async fn fields_that_are_null_do_not_change_the_effect_of_a_large_callback() {
    let large = "x".repeat(300 * 1024);
    let success = (202, JobOutcome::Succeeded);
    let failure = (413, JobOutcome::Dead(DeadReason::Exhausted));
    for (start, expected) in [
        (r#""output""#, success),
        (r#""error": null, "output""#, success),
        (r#""permanent": false, "progress": {}, "output""#, success),
        (r#""error""#, failure),
        (r#""output": null, "error""#, failure),
    ] {
        let mut rig = Rig::new().await;
        rig.start(rig.endpoint());
        let job = rig.queue.enqueue_raw("ocr.page", "1").max_attempts(1);
        job.await.unwrap();
        let url = rig.park(1).await;
        let status = post(&rig.queue, &url, &format!(r#"{{{start}: "{large}"}}"#)).await;
        assert_eq!((status, rig.run().await.0), expected, "{start}");
    }
}
