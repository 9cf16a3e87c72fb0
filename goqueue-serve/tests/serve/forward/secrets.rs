//! What a reply may reveal, and what an endpoint needs to trust a request.

use std::io;

use goqueue_core::{JobStatus, Worker, codec::Keys};
use goqueue_middleware::default_stack;
use goqueue_serve::{Endpoint, Forward};
use parking_lot::Mutex;

use super::Rig;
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
