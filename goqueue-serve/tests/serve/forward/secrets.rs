//! What a reply may reveal, and what an endpoint needs to trust a request.

use std::io;

use goqueue_core::{
    JobStatus, Worker,
    codec::{Keys, without_reply},
    driver::PageRequest,
};
use goqueue_middleware::default_stack;
use goqueue_serve::{Endpoint, Forward};
use parking_lot::Mutex;

use super::{Rig, callbacks::post};
use crate::capture::Capture;

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct ToLog;

impl io::Write for ToLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_body_of_a_reply_is_stored_encrypted_and_never_logged() {
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
    let _logs = subscriber.with_writer(|| ToLog).finish().capture();

    let mut rig = Rig::new().await;
    let plain = rig.queue.clone();
    rig.queue = plain.with_codec(Keys::new("a", [1; 32]));
    let worker = Worker::builder(&rig.queue).only_registered();
    let worker = worker.retry(goqueue_core::RetryPolicy::constant(
        std::time::Duration::from_millis(1),
    ));
    rig.start_with(default_stack(worker.forward("*", rig.endpoint())));

    let id = rig.enqueue(2).await;
    for status in ["500 X", "422 X"] {
        rig.call().await.reply(status, "input: marmalade").await;
        assert!(rig.run().await.1.contains("marmalade"));
    }

    let error = async |queue: &goqueue_core::Queue| match queue.job("default", id).status().await {
        Ok(JobStatus::Dead { error, .. }) => error,
        other => panic!("{other:?}"),
    };
    assert!(error(&rig.queue).await.ends_with("input: marmalade"));
    assert!(error(&plain).await.starts_with("(encrypted: missing key"));

    let log = String::from_utf8(LOG.lock().clone()).unwrap();
    assert!(
        log.contains("endpoint answered 500") && log.contains("endpoint answered 422"),
        "{log}"
    );
    assert!(!log.contains("marmalade"), "{log}");
}

#[tokio::test]
async fn the_error_of_a_callback_is_kept_out_of_logs_and_erased() {
    let mut rig = Rig::new().await;
    let worker = rig.start(rig.endpoint());
    rig.queue
        .enqueue_raw("ocr.page", "1")
        .tag("a")
        .await
        .unwrap();
    let url = rig.park(1).await;
    let body = r#"{"error": "marmalade", "permanent": true}"#;
    assert_eq!(post(&rig.queue, &url, body).await, 202);

    let error = rig.run().await.1;
    assert!(error.ends_with("marmalade") && !without_reply(&error).contains("marmalade"));

    worker.shutdown();
    worker.ended().await;

    let has_result = async || {
        let store = rig.queue.state_store().unwrap();
        let records = store.scan(PageRequest::first(1_000)).await.unwrap().items;
        let mut values = records.into_iter().filter_map(|one| one.record);
        values.any(|record| String::from_utf8_lossy(&record.value).contains("marmalade"))
    };
    assert!(has_result().await);
    assert_eq!(rig.queue.erase("a").await.unwrap().dead_letters, 1);
    assert!(!has_result().await);
}

#[tokio::test]
async fn an_endpoint_on_another_machine_needs_a_proof_of_the_sender() {
    let rig = Rig::new().await;
    let build = |endpoint| {
        let worker = Worker::builder(&rig.queue).only_registered();
        worker.forward("*", endpoint).build().map(drop)
    };

    // No worker runs, so nothing is sent.
    let remote = || Endpoint::new("http://handlers.invalid/jobs");
    let error = build(remote()).unwrap_err().to_string();
    assert!(
        error.contains("`secret`") && error.contains("`unsigned`"),
        "{error}"
    );

    build(remote().secret("MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz")).unwrap();
    build(remote().header("Authorization", "Bearer a")).unwrap();
    build(remote().unsigned()).unwrap();
    build(Endpoint::new("http://[::1]:9000/jobs")).unwrap();
}
