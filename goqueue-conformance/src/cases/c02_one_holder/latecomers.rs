//! Workers that return after their lease has expired.

use goqueue_core::JobOutcome;

use crate::{
    check::promise,
    harness::Harness,
    process::{Arguments, Child, Program},
    tools::{Act, Bench, Probe},
};

/// An ack that arrives after the job was given to another worker has no effect.
pub(crate) async fn an_ack_delayed_by_a_lost_connection_is_refused(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (line, faults) = h.faulty(&b.store).await;
    b.enqueue(Probe::gated("job")).await;
    let worker = b.worker_on(line, |w| w.lease(b.timing.renewable()));
    b.records.started("job", 1, b.patience()).await;

    faults.cut().await;
    b.records.open_gate();
    b.records.ended(1, b.patience()).await;

    b.elapse(b.timing.renewable()).await;
    let client = b.client();
    let other = b.another().await;
    let job = client.take_one().await;

    faults.restore().await;
    let metrics = worker.reported(1, b.patience()).await;
    promise!(
        metrics[0].outcome == JobOutcome::LeaseLost || !b.can().stale_settle,
        "the worker reports `lease_lost` for an ack that arrived after its lease";
        "{metrics:?}"
    );

    other
        .finds_nothing("the job is still leased by the second worker")
        .await;
    client.ack(&job.lease).await;
    client.is_over(0).await;
    worker.stop(b.patience()).await;
}

/// A process that was frozen past its lease must not change the state of a job that another
/// worker has now.
pub(crate) async fn an_ack_of_a_frozen_worker_is_refused(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().durable {
        return an_ack_of_a_disconnected_worker_is_refused(&b).await;
    }

    b.enqueue(Probe::new("job", [Act::AnnounceAndWork { millis: 8_000 }]))
        .await;
    let arguments = Arguments::default()
        .with("store", &b.store)
        .with("lease", &b.timing.renewable().as_millis());
    let mut child = Child::start(h.name(), Program::Worker, &arguments);
    child.hear("running job 1", b.patience()).await;

    child.freeze();
    b.elapse(b.timing.renewable()).await;
    let client = b.client();
    let other = b.another().await;
    let job = client.take_one().await;

    child.thaw();
    let outcome = child.hear("outcome ", b.patience()).await;
    promise!(
        outcome == "lease_lost" || !b.can().stale_settle,
        "the thawed worker reports `lease_lost`";
        "it reported `{outcome}`"
    );
    child.kill();

    other
        .finds_nothing("the job is still leased by the second worker")
        .await;
    client.ack(&job.lease).await;
    client.is_over(0).await;
}

/// Checks the same for drivers whose store cannot be shared with another process.
async fn an_ack_of_a_disconnected_worker_is_refused(b: &Bench<'_>) {
    let (line, faults) = b.harness.faulty(&b.store).await;
    b.enqueue(Probe::new("job", [Act::work(b.timing.renewable() * 2)]))
        .await;
    let worker = b.worker_on(line, |w| w.lease(b.timing.renewable()));
    b.records.started("job", 1, b.patience()).await;

    faults.cut().await;
    b.elapse(b.timing.renewable()).await;
    let client = b.client();
    let job = client.take_one().await;

    faults.restore().await;
    let metrics = worker.reported(1, b.patience()).await;
    promise!(
        metrics[0].outcome == JobOutcome::LeaseLost,
        "the worker reports `lease_lost`";
        "{metrics:?}"
    );

    let other = b.another().await;
    other
        .finds_nothing("the job is still leased by the second worker")
        .await;
    client.ack(&job.lease).await;
    client.is_over(0).await;
    worker.stop(b.patience()).await;
}
