//! On the shutdown signal a worker stops reserving, waits for running jobs, releases the rest, and
//! returns a report. A worker that is dropped does the same in the background.

mod dropped;

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    Report, Result,
    driver::{Claim, ClaimRequest, Driver, Reserved},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    check::promise,
    harness::{Harness, PATIENCE},
    process::{Arguments, Child, Program},
    tools::{Act, Bench, FAR, Probe, QUEUE},
    wrap::{Around, FaultyDriver, Op, Spy, Wrapped},
};

pub(crate) use dropped::*;

pub(crate) async fn running_jobs_finish_and_others_stay_queued(h: &dyn Harness) {
    let b = Bench::new(h).await;
    for n in 0..10 {
        b.enqueue(Probe::gated(format!("job {n}"))).await;
    }

    let worker = b.worker(|w| w.concurrency(2).shutdown_grace(FAR));
    b.records
        .until("two jobs run", b.patience(), |runs| runs.len() == 2)
        .await;

    worker.handle.shutdown();
    b.elapse(Duration::from_millis(300)).await;
    b.records.open_gate();
    let report = worker.stop(b.timing.late()).await;
    reports(&report, 2, 0, 0);

    let dropped = b
        .records
        .runs()
        .iter()
        .filter(|run| run.end.is_none_or(|e| e.is_dropped))
        .count();
    promise!(
        dropped == 0 && b.records.runs().len() == 2,
        "the two running jobs finish and no other job starts";
        "the runs were:{}",
        b.records.summary()
    );

    let jobs = b.client().take(8).await;
    have_attempt_one(&b, &jobs);
}

pub(crate) async fn shutdown_ends_a_waiting_reservation(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let worker = b.worker(|w| w);
    b.elapse(Duration::from_millis(500)).await;

    let report = worker.stop(b.lease() + b.timing.late()).await;
    reports(&report, 0, 0, 0);

    let client = b.client();
    client.put("after").await;
    let job = client.take_one().await;
    promise!(
        job.attempt == 1,
        "a stopped worker does not reserve new jobs (attempt 1)";
        "{job:?}"
    );
}

pub(crate) async fn unfinished_jobs_are_released_after_the_grace_period(h: &dyn Harness) {
    let b = Bench::new(h).await;
    for n in 0..6 {
        b.enqueue(Probe::new(format!("job {n}"), [Act::UntilCancelled]))
            .await;
    }

    let grace = b.lease() / 2;
    let worker = b.worker(|w| w.concurrency(3).shutdown_grace(grace));
    b.records
        .until("three jobs run", b.patience(), |runs| runs.len() == 3)
        .await;

    let since = Instant::now();
    let report = worker.stop(grace + b.timing.late()).await;
    let took = since.elapsed();
    promise!(
        took >= grace,
        "running jobs have {grace:?} to finish";
        "the worker stopped after {took:?}"
    );
    reports(&report, 0, 3, 0);

    let told = b
        .records
        .runs()
        .iter()
        .filter(|r| r.end.is_some_and(|e| e.was_cancelled))
        .count();
    promise!(told == 3, "all three running jobs are cancelled"; "the runs were:{}", b.records.summary());

    let jobs = b.client().take(6).await;
    have_attempt_one(&b, &jobs);
}

pub(crate) async fn a_job_that_ignores_cancellation_is_released(h: &dyn Harness) {
    let b = Bench::new(h).await;
    b.enqueue(Probe::new("deaf", [Act::Endless])).await;
    let grace = b.lease() / 4;
    let worker = b.worker(|w| w.shutdown_grace(grace));
    b.records.started("deaf", 1, b.patience()).await;

    let noticing = Duration::from_millis(500);
    let report = worker.stop(grace + noticing + b.timing.late()).await;
    reports(&report, 0, 1, 0);

    let run = &b.records.runs()[0];
    promise!(
        run.end.is_some_and(|end| end.is_dropped),
        "a job that ignores cancellation is dropped";
        "the runs were:{}",
        b.records.summary()
    );

    let jobs = b.client().take(1).await;
    have_attempt_one(&b, &jobs);
}

pub(crate) async fn a_cancelled_job_can_still_succeed(h: &dyn Harness) {
    let b = Bench::new(h).await;
    b.enqueue(Probe::new("job", [Act::DoneWhenCancelled])).await;
    let grace = b.lease() / 4;
    let worker = b.worker(|w| w.shutdown_grace(grace));
    b.records.started("job", 1, b.patience()).await;

    let report = worker.stop(grace + b.patience()).await;
    reports(&report, 1, 0, 0);
    b.client().is_over(0).await;
}

pub(crate) async fn nothing_is_reserved_after_the_signal(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let spy = Spy::on(Arc::clone(&b.driver));
    b.enqueue(Probe::gated("running")).await;

    // On the real clock, the worker gets no free slot, since a claim for that slot could be in
    // flight for any length of time.
    let slots = if b.timing.is_virtual { 4 } else { 1 };
    let worker = b.worker_on(spy.clone(), |w| w.concurrency(slots).shutdown_grace(FAR));
    b.records.started("running", 1, b.patience()).await;

    worker.handle.shutdown();
    // The current long poll may still return.
    b.elapse(b.lease() / 10).await;
    let before = spy.0.count(Op::Claim);

    let late = b.enqueue(Probe::succeeding("late")).await;
    b.records.open_gate();
    let report = worker.stop(b.patience()).await;
    reports(&report, 1, 0, 0);

    let after = spy.0.count(Op::Claim);
    promise!(
        after == before,
        "no reservation is made after the signal";
        "{} were made", after - before
    );

    let job = b.client().take_one().await;
    promise!(
        job.lease.id == late && job.attempt == 1,
        "job {late}, enqueued after the signal, is left for other workers (attempt 1)";
        "{job:?}"
    );
}

pub(crate) async fn jobs_that_were_not_started_are_released(h: &dyn Harness) {
    const JOBS: usize = 3;

    let b = Bench::new(h).await;
    for n in 0..JOBS {
        b.enqueue(Probe::succeeding(format!("job {n}"))).await;
    }

    let late = LateReply::on(&b);
    // One queue, so that one claim takes all jobs.
    let worker = b.worker_on(late.clone(), |w| w.concurrency(JOBS).queue(QUEUE, 1));

    // The jobs are reserved, but the worker does not have the reply yet.
    late.0.has_claimed(&b).await;
    worker.handle.shutdown();
    late.0.reply.cancel();
    let report = worker.stop(b.patience()).await;

    let runs = b.records.runs().len();
    let told = b.records.summary();
    promise!(runs == 0, "jobs that arrive after the signal do not start"; "the runs were:{told}");
    reports(&report, 0, JOBS as u64, 0);

    let jobs = b.client().take(JOBS).await;
    have_attempt_one(&b, &jobs);
}

/// The worker waits for its current reservation, even with a grace period of zero.
pub(crate) async fn shutdown_without_grace_period_loses_no_reservation(h: &dyn Harness) {
    const JOBS: usize = 3;

    let b = Bench::new(h).await;
    for n in 0..JOBS {
        b.enqueue(Probe::succeeding(format!("job {n}"))).await;
    }

    let late = LateReply::on(&b);
    let worker = b.worker_on(late.clone(), |w| {
        w.concurrency(JOBS)
            .queue(QUEUE, 1)
            .shutdown_grace(Duration::ZERO)
    });

    late.0.has_claimed(&b).await;
    worker.handle.shutdown();
    late.0.reply.cancel();
    let report = worker.stop(b.patience()).await;

    reports(&report, 0, JOBS as u64, 0);
    let jobs = b.client().take(JOBS).await;
    have_attempt_one(&b, &jobs);
}

/// A driver whose reservations return late.
#[derive(Debug)]
struct LateReply {
    inner: Arc<dyn Driver>,
    claimed: CancellationToken,
    /// The reservations return `BY` after this token is cancelled.
    reply: CancellationToken,
}

impl LateReply {
    const BY: Duration = Duration::from_millis(250);

    fn on(b: &Bench<'_>) -> Arc<Wrapped<Self>> {
        Arc::new(Wrapped(Self {
            inner: Arc::clone(&b.driver),
            claimed: CancellationToken::new(),
            reply: CancellationToken::new(),
        }))
    }

    async fn has_claimed(&self, b: &Bench<'_>) {
        b.until("the worker reserves jobs", async || {
            self.claimed.is_cancelled()
        })
        .await;
    }
}

#[async_trait]
impl Around for LateReply {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claims = self.inner.claim(request).await?;
        if claims.iter().any(|claim| !claim.jobs.is_empty()) {
            self.claimed.cancel();
            self.reply.cancelled().await;
            tokio::time::sleep(Self::BY).await;
        }

        Ok(claims)
    }
}

pub(crate) async fn an_abort_does_not_wait_for_jobs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    b.enqueue(Probe::new("job", [Act::Endless])).await;
    let mut worker = b.worker(|w| w.shutdown_grace(Duration::from_secs(3600)));
    b.records.started("job", 1, b.patience()).await;

    worker.signal();
    b.elapse(b.lease() / 4).await;
    promise!(
        worker.is_running(),
        "the worker waits for its job during the grace period";
        "it has stopped"
    );

    worker.handle.abort();
    worker.end(b.timing.late()).await;
    reports(&worker.handle.ended().await, 0, 1, 0);

    let jobs = b.client().take(1).await;
    have_attempt_one(&b, &jobs);
}

/// A reservation that never returns and ignores its cancellation must not block the shutdown.
pub(crate) async fn a_hanging_backend_does_not_delay_shutdown(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let line = FaultyDriver::new(Arc::clone(&b.driver));
    let faults = line.faults();

    let grace = b.lease() / 2;
    b.enqueue(Probe::new("job", [Act::UntilCancelled])).await;
    let worker = b.worker_on(Arc::new(line), |w| w.concurrency(2).shutdown_grace(grace));
    b.records.started("job", 1, b.patience()).await;

    for op in [Op::Claim, Op::Extend, Op::Settle, Op::Maintain] {
        faults.slow(op, Duration::MAX);
    }

    // This job completes the current reservation, and the next reservation hangs.
    b.enqueue(Probe::new("another", [Act::UntilCancelled]))
        .await;
    b.elapse(b.lease() / 4).await;

    let limit = grace + Duration::from_secs(7) + b.timing.late();
    let report = worker.stop(limit).await;
    promise!(
        report.finished == 0 && report.abandoned >= 1,
        "jobs that could not be released are reported as abandoned";
        "{report:?}"
    );
}

/// Signals reach the whole process, so the worker runs in a child process with its own store.
pub(crate) async fn a_second_signal_aborts(h: &dyn Harness) {
    let mut child = Child::start(h.name(), Program::Stubborn, &Arguments::default());
    child.hear("running stubborn 1", PATIENCE).await;

    child.terminate();
    child.hear("signalled", PATIENCE).await;
    let stopped = child.listen("stopped", Duration::from_secs(1)).await;
    promise!(stopped.is_none(), "after the first signal the worker waits for its job"; "{stopped:?}");

    child.terminate();
    let numbers = child.hear("stopped ", PATIENCE).await;
    // The worker returns after half a second, even if the backend has not replied by then.
    promise!(
        ["released=1 abandoned=0", "released=0 abandoned=1"]
            .iter()
            .any(|job| numbers == format!("finished=0 {job}")),
        "the report counts one job as released or abandoned";
        "`{numbers}`"
    );
}

fn reports(report: &Report, finished: u64, released: u64, abandoned: u64) {
    promise!(
        (report.finished, report.released, report.abandoned) == (finished, released, abandoned),
        "the report is: finished {finished}, released {released}, abandoned {abandoned}";
        "{report:?}"
    );
}

/// Checks that released jobs did not use up an attempt, where the backend supports this.
fn have_attempt_one(b: &Bench<'_>, jobs: &[Reserved]) {
    let most = if b.can().release_without_attempt {
        1
    } else {
        2
    };

    promise!(
        jobs.iter().all(|job| job.attempt <= most),
        "released jobs did not use up an attempt (capability `release_without_attempt`: {})",
        b.can().release_without_attempt;
        "{}",
        crate::tools::listed(jobs)
    );
}
