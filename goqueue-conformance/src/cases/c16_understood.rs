//! A worker releases jobs that require a newer worker, and never dead-letters them.
//!
//! A *word* is an entry of the envelope's `requires`: a feature that the worker must support.

use std::time::Duration;

use goqueue_core::{Envelope, Job, JobId, driver::NewJob};
use serde_json::value::to_raw_value;

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, Client, Probe, logged},
};

/// Stores a job as a newer program might.
async fn store(client: &Client, id: JobId, change: impl Fn(&mut Envelope)) {
    let payload = to_raw_value(&Probe::succeeding("newer")).expect("a payload");
    let mut envelope = Envelope::new(id, Probe::NAME, client.queue.clone(), payload);
    change(&mut envelope);

    let job = NewJob {
        id,
        ..client.job(envelope.encode())
    };
    client.store(job).await;
}

pub(crate) async fn a_job_that_requires_a_newer_worker_waits_for_it(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let [word, version] = [JobId::new(), JobId::new()];
    store(&client, word, |envelope| {
        envelope.requires = vec!["telepathy".into()];
    })
    .await;
    store(&client, version, |envelope| envelope.v = 1_000).await;
    b.enqueue(Probe::succeeding("known")).await;

    let worker = b.worker(|w| {
        w.max_lost_workers(1)
            .unknown_job_timeout(Duration::from_millis(1))
    });
    b.records.ended(1, b.patience()).await;
    b.elapse(Duration::from_secs(4)).await;

    let tags = b.records.tags();
    promise!(tags == ["known"], "only the job that the worker understands runs"; "{tags:?}");
    client
        .holds("both other jobs, and no dead letter", [0, 2, 0, 0])
        .await;

    for id in [word, version] {
        let mut lines = logged(&id.to_string());
        // Other lines may name the job as well.
        lines.retain(|line| line.contains("newer version"));
        promise!(lines.len() == 1, "the worker says once why it releases job {id}"; "{lines:?}");
    }

    worker.stop(b.patience()).await;
}

pub(crate) async fn a_word_that_is_understood_does_not_delay_a_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.driver.state().is_none() {
        return not_applicable("the backend has no state store");
    }

    let job = b.queue().enqueue(Probe::succeeding("tracked"));
    let stored = job.tracked(b.lease()).await;
    promise!(stored.is_ok(), "the job is stored"; "{stored:?}");

    let worker = b.worker(|w| w);
    b.records.ended(1, b.patience()).await;
    worker.stop(b.patience()).await;
}
