//! A worker extends the leases of its running jobs. When a lease is lost, the job is cancelled and
//! a late ack is refused.

use std::{sync::Arc, time::Duration};

use goqueue_core::{JobOutcome, driver::LeaseOutcome};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, Probe, Run},
    wrap::{FaultyDriver, Op, Spy},
};

pub(crate) async fn a_job_longer_than_its_lease_runs_once(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let work = b.timing.renewable() * if b.timing.is_virtual { 5 } else { 2 };
    b.enqueue(Probe::working("long", work)).await;

    let spies = [
        Spy::on(Arc::clone(&b.driver)),
        Spy::on(h.connect(&b.store).await),
    ];
    let workers = [
        b.worker_on(spies[0].clone(), |w| w.lease(b.timing.renewable())),
        b.worker_on(spies[1].clone(), |w| w.lease(b.timing.renewable())),
    ];

    b.records.ended(1, work + b.patience()).await;
    b.client().is_over(0).await;
    b.elapse(b.lease() * 2).await;
    promise!(
        b.records.attempts("long") == [1],
        "a job that takes several times its lease runs once";
        "the runs were:{}",
        b.records.summary()
    );

    let extensions: usize = spies.iter().map(|spy| spy.0.count(Op::Extend)).sum();
    promise!(extensions >= 3, "the lease is extended at least three times"; "{extensions}");
    let acks: usize = spies.iter().map(|spy| spy.0.acks()).sum();
    promise!(acks == 1, "the job is acked once"; "{acks} times");

    for worker in workers {
        worker.stop(b.patience()).await;
    }
}

pub(crate) async fn many_long_jobs_keep_their_leases(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let count = b.many(50);
    let work = b.timing.renewable() * 2;
    for n in 0..count {
        b.enqueue(Probe::working(format!("long {n}"), work)).await;
    }

    let first = b.worker(|w| w.lease(b.timing.renewable()).concurrency(count));
    let second = b.worker_on(h.connect(&b.store).await, |w| {
        w.lease(b.timing.renewable()).concurrency(count)
    });

    b.records.ended(count, work + b.patience()).await;
    b.client().is_over(0).await;
    let runs = b.records.runs().len();
    promise!(runs == count, "each of {count} jobs runs once"; "{runs} runs:{}", b.records.summary());

    first.stop(b.patience()).await;
    second.stop(b.patience()).await;
}

pub(crate) async fn a_failed_extension_is_retried(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let line = FaultyDriver::new(Arc::clone(&b.driver));
    let faults = line.faults();

    b.enqueue(Probe::working("long", b.timing.renewable() * 3))
        .await;
    let worker = b.worker_on(Arc::new(line), |w| w.lease(b.timing.renewable()));
    b.records.started("long", 1, b.patience()).await;

    for op in [Op::Extend, Op::Extend] {
        faults.fail(op, 1);
        b.elapse(b.timing.renewable()).await;
    }
    faults.lose(Op::Extend, 1);

    let metrics = worker
        .reported(1, b.timing.renewable() * 3 + b.patience())
        .await;
    promise!(
        metrics[0].outcome == JobOutcome::Succeeded && b.records.attempts("long") == [1],
        "a job keeps its lease when single extensions fail";
        "{metrics:?}; the runs were:{}",
        b.records.summary()
    );

    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn an_endless_extension_is_accepted_or_refused(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    client.put("job").await;
    let job = client.take_one().await;

    let leases = vec![job.lease.clone()];
    let answer = client.driver.extend(leases, Duration::MAX).await;
    promise!(
        !matches!(&answer, Ok(outcomes) if *outcomes != [LeaseOutcome::Done]),
        "extending a lease by `Duration::MAX` returns Done or an error";
        "{answer:?}"
    );

    client.ack(&job.lease).await;
    client.is_over(0).await;
}

pub(crate) async fn a_lost_lease_cancels_the_job(h: &dyn Harness) {
    loses_its_lease(h, Act::UntilCancelled).await;
}

pub(crate) async fn a_late_ack_is_refused(h: &dyn Harness) {
    loses_its_lease(h, Act::DoneWhenCancelled).await;
}

/// A worker that cannot extend a lease cancels the job when the lease expires. The result of that
/// run is not recorded, and another worker runs the job.
async fn loses_its_lease(h: &dyn Harness, act: Act) {
    let b = Bench::new(h).await;
    let line = FaultyDriver::new(Arc::clone(&b.driver));
    let faults = line.faults();
    b.enqueue(Probe::new("job", [act, Act::work(b.lease() / 2)]))
        .await;

    // One slot and no further reservations, so that this worker does not get the job again.
    let first = b.worker_on(Arc::new(line), |w| {
        w.lease(b.timing.renewable()).concurrency(1)
    });
    b.records.started("job", 1, b.patience()).await;
    faults.fail(Op::Claim, usize::MAX);

    // Only the extensions are lost: settlements still reach the backend.
    faults.slow(Op::Extend, Duration::MAX);
    let second = b.worker_on(h.connect(&b.store).await, |w| w.lease(b.timing.renewable()));
    b.records.started("job", 2, b.patience()).await;

    let told = |runs: &[Run]| {
        runs[0]
            .end
            .is_some_and(|end| end.was_cancelled && !end.is_dropped)
    };
    b.records
        .until(
            "the run that has lost its lease is cancelled",
            b.patience(),
            told,
        )
        .await;

    let run = &b.records.of("job")[0];
    let lasted = run.end.map_or(Duration::MAX, |end| end.at - run.started);
    let latest = b.timing.renewable() + b.timing.late();
    promise!(
        lasted <= latest,
        "a run is cancelled when its lease expires, within {latest:?}";
        "it was cancelled after {lasted:?}"
    );

    let metrics = first.reported(1, b.patience()).await;
    promise!(
        metrics[0].outcome == JobOutcome::LeaseLost,
        "the first worker reports `lease_lost`, whatever the handler returned";
        "{metrics:?}"
    );

    b.records.ended(2, b.patience()).await;
    b.client().is_over(0).await;
    b.elapse(b.lease() * 2).await;
    promise!(
        b.records.attempts("job") == [1, 2],
        "the job runs exactly once more, as attempt 2";
        "the runs were:{}",
        b.records.summary()
    );

    let metrics = second.reported(1, b.patience()).await;
    promise!(
        metrics[0].outcome == JobOutcome::Succeeded && metrics[0].attempt == 2,
        "the second worker reports attempt 2 as succeeded";
        "{metrics:?}"
    );

    faults.slow(Op::Extend, Duration::ZERO);
    first.stop(b.patience()).await;
    second.stop(b.patience()).await;
}

pub(crate) async fn a_job_that_ignores_a_lost_lease_is_dropped(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let line = FaultyDriver::new(Arc::clone(&b.driver));
    let faults = line.faults();
    faults.fail(Op::Extend, usize::MAX);

    b.enqueue(Probe::new("deaf", [Act::Endless, Act::Succeed]))
        .await;
    let worker = b.worker_on(Arc::new(line), |w| {
        w.lease(b.timing.renewable()).concurrency(1)
    });
    b.records.started("deaf", 1, b.patience()).await;

    let dropped = |runs: &[Run]| runs[0].end.is_some_and(|end| end.is_dropped);
    let latest = b.timing.renewable() + Duration::from_millis(500) + b.timing.late();
    b.records
        .until(
            "a job that ignores cancellation is dropped",
            latest,
            dropped,
        )
        .await;

    // The slot is free again, so the same worker can run the job.
    b.records.started("deaf", 2, b.patience()).await;
    b.records.ended(1, b.patience()).await;
    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}
