//! Stored jobs are delivered unchanged.

use std::time::Duration;

use goqueue_core::{Worker, driver::Verdict};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe},
};

pub(crate) async fn a_stored_job_is_visible_to_all_clients(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let producer = b.client();
    let worker = b.another().await;

    let id = producer.put("hello").await;
    let job = worker.take_one().await;
    promise!(job.lease.id == id, "reserve returns the stored job {id}"; "{job:?}");
    promise!(job.attempt == 1, "the first delivery is attempt 1"; "attempt {}", job.attempt);
    promise!(
        job.lease.queue == worker.queue,
        "the lease names the queue of the job";
        "{:?}",
        job.lease
    );

    worker.ack(&job.lease).await;
    producer.finds_nothing("the only job is acked").await;
    producer.is_over(0).await;
}

pub(crate) async fn bodies_are_delivered_unchanged(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let every_byte: Vec<u8> = (0..=255).collect();
    let large = every_byte.repeat(128);
    let bodies = [b"{}".to_vec(), "ünï\u{0}code ☂".into(), every_byte, large];

    for body in bodies {
        client.store(client.job(body.clone())).await;
        let first = client.take_one().await;
        client.retry(&first.lease, Duration::ZERO).await;
        let second = client.take_one().await;

        for job in [&first, &second] {
            let size = body.len();
            let attempt = job.attempt;
            promise!(
                job.body == body,
                "attempt {attempt} has the body that was stored, byte for byte ({size} bytes)";
                "a different body of {} bytes",
                job.body.len()
            );
        }
        client.ack(&second.lease).await;
    }
}

pub(crate) async fn a_retried_job_is_redelivered(h: &dyn Harness) {
    comes_back(h, |delay| Verdict::Retry {
        delay,
        error: "not yet".into(),
    })
    .await;
}

pub(crate) async fn a_released_job_is_redelivered(h: &dyn Harness) {
    comes_back(h, |delay| Verdict::Release { delay }).await;
}

async fn comes_back(h: &dyn Harness, verdict: impl Fn(Duration) -> Verdict) {
    let b = Bench::new(h).await;
    let client = b.client();

    for delay in [Duration::ZERO, b.lease()] {
        let id = client.put("again").await;
        let job = client.take_one().await;
        client.end(&job.lease, verdict(delay)).await;

        b.elapse(delay).await;
        let again = client.take_one().await;
        promise!(
            again.lease.id == id && again.body == job.body,
            "the same job is redelivered after {delay:?}";
            "{again:?}"
        );
        client.ack(&again.lease).await;
    }

    client.is_over(0).await;
}

pub(crate) async fn a_drain_leaves_no_due_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let queue = b.queue();

    b.enqueue(Probe::succeeding("lost")).await;
    client.take_briefly().await;
    let delayed = queue.enqueue(Probe::succeeding("delayed")).delay(b.lease());
    delayed.await.expect("the job is stored");
    b.elapse(b.lease() + b.can().delay.granularity * 2).await;

    for _ in 0..5 {
        let job = queue.enqueue(Probe::succeeding("in a row"));
        let job = if b.can().ordering {
            job.ordering_key("key")
        } else {
            job
        };
        job.await.expect("the job is stored");
    }

    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Probe>()
        .state(b.records.clone());
    let report = worker
        .build()
        .expect("the settings are valid")
        .drain()
        .await;

    promise!(
        matches!(&report, Ok(report) if report.finished == 7),
        "a drain runs all seven jobs that are due";
        "{report:?}; the runs were:{}", b.records.summary()
    );
}
