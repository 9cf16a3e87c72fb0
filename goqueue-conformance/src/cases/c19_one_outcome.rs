//! A tracked job has one outcome, and waiting for it always returns.

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Error, JobId, JobOutcome, JobRef, JobStatus, driver::InspectCapability, state::Progress,
};
use tokio::{task::JoinSet, time::Instant};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Act, Bench, Probe},
    wrap::{FaultyDriver, Op},
};

const KEEP: Duration = Duration::from_secs(600);

/// Continues on a driver with a state store; on others, checks that tracking is refused.
macro_rules! tracked {
    ($bench:expr) => {
        if $bench.driver.state().is_none() {
            let job = $bench.queue().enqueue(Probe::succeeding("job"));
            let refused = job.tracked(KEEP).await;
            promise!(
                matches!(refused, Err(Error::Unsupported { capability: "tracked", .. })),
                "enqueuing a tracked job returns `Unsupported` without a state store"; "{refused:?}"
            );
            return;
        }
    };
}

async fn enqueue(b: &Bench<'_>, probe: Probe) -> JobRef {
    let enqueued = b.queue().enqueue(probe).tracked(KEEP).await;
    let enqueued = enqueued.unwrap_or_else(|error| panic!("enqueue failed: {error}"));
    b.queue().job("work", enqueued.id())
}

async fn has_status(job: &JobRef, expected: JobStatus, when: &str) {
    let status = job.status().await;
    promise!(
        matches!(&status, Ok(status) if *status == expected),
        "{when}, the status is {expected:?}"; "{status:?}"
    );
}

async fn reaches(b: &Bench<'_>, job: &JobRef, steps: u64) {
    b.until("a running job has its latest progress", async || {
        matches!(job.status().await, Ok(JobStatus::Running(Some(Progress { done, total, .. })))
            if done == steps && total == steps)
    })
    .await;
}

pub(crate) async fn a_result_is_returned_to_everybody(h: &dyn Harness) {
    const CALLERS: usize = 50;

    let b = Bench::new(h).await;
    tracked!(b);

    let job = enqueue(&b, Probe::new("job", [Act::Report(30)])).await;
    let early = job.result::<u64>(Duration::from_millis(100)).await;
    promise!(
        matches!(&early, Err(Error::NoResult { status, .. }) if !status.has_ended()),
        "waiting returns when its time is over"; "{early:?}"
    );

    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let job = job.clone();
        let wait = b.patience() + Duration::from_secs(20);
        callers.spawn(async move { job.result::<u64>(wait).await });
    }

    let worker = b.worker(|w| w);
    let results = callers.join_all().await;
    let wrong: Vec<_> = results
        .iter()
        .filter(|result| !matches!(result, Ok(30)))
        .collect();
    promise!(wrong.is_empty(), "all {CALLERS} callers get the output"; "{wrong:?}");

    worker.reported(1, b.patience()).await;
    b.elapse(Duration::from_secs(2)).await;
    let late = job.result::<u64>(Duration::ZERO).await;
    promise!(matches!(late, Ok(30)), "the result is still there two seconds later"; "{late:?}");
    has_status(&job, JobStatus::Done, "after the end").await;

    worker.stop(b.patience()).await;
}

pub(crate) async fn each_end_has_its_status(h: &dyn Harness) {
    let b = Bench::new(h).await;
    tracked!(b);

    let unknown = b.queue().job("work", JobId::new());
    let is_full = b.can().inspect == InspectCapability::Full;
    let never = if is_full {
        JobStatus::Gone
    } else {
        JobStatus::Unknown
    };
    has_status(&unknown, never, "if the job never existed").await;

    let discarded = enqueue(&b, Probe::new("discarded", [Act::Discard("old".into())])).await;
    let dead = enqueue(&b, Probe::new("dead", [Act::Permanent("bad".into())])).await;
    if is_full {
        has_status(&dead, JobStatus::Waiting, "before it runs").await;
    }

    let worker = b.worker(|w| w);
    worker.reported(2, b.patience()).await;
    has_status(
        &discarded,
        JobStatus::Discarded("old".into()),
        "after a discard",
    )
    .await;

    let result = dead.result::<()>(KEEP).await;
    promise!(
        matches!(&result, Err(Error::NoResult { status, .. })
            if matches!(&**status, JobStatus::Dead { error, .. } if error == "bad")),
        "waiting for a dead job returns its error at once"; "{result:?}"
    );

    worker.stop(b.patience()).await;
}

pub(crate) async fn an_outcome_expires(h: &dyn Harness) {
    let b = Bench::new(h).await;
    tracked!(b);

    let job = b
        .queue()
        .enqueue(Probe::succeeding("job"))
        .tracked(b.timing.renewable());
    let id = job.await.expect("the job is stored").id();
    let worker = b.worker(|w| w.lease(b.timing.renewable()));
    worker.reported(1, b.patience()).await;

    // A worker keeps an outcome for at least two leases.
    b.elapse(b.timing.renewable() * 2 + b.timing.tolerance / 10)
        .await;
    let result = b.queue().job("work", id).result::<()>(Duration::ZERO).await;
    promise!(
        matches!(&result, Err(Error::NoResult { status, .. })
            if matches!(**status, JobStatus::Gone | JobStatus::Unknown)),
        "the result is gone after its time"; "{result:?}"
    );

    worker.stop(b.patience()).await;
}

pub(crate) async fn progress_is_stored_once_a_second(h: &dyn Harness) {
    const JOBS: u64 = 8;
    const STEPS: u64 = 300;

    let b = Bench::new(h).await;
    tracked!(b);

    let mut jobs = Vec::new();
    for n in 0..JOBS {
        jobs.push(
            enqueue(
                &b,
                Probe::new(format!("job {n}"), [Act::Gated(Act::Report(STEPS).into())]),
            )
            .await,
        );
    }

    let line = Arc::new(FaultyDriver::new(Arc::clone(&b.driver)));
    let control = line.faults();
    let since = Instant::now();
    let worker = b.worker_on(line, |w| w.concurrency(8));
    b.records.started("job 0", 1, b.patience()).await;

    if b.can().inspect == InspectCapability::Full {
        reaches(&b, &jobs[0], STEPS).await;
    }

    b.records.open_gate();
    for job in &jobs {
        let result = job.result::<u64>(b.patience() * 4).await;
        promise!(matches!(result, Ok(STEPS)), "each job has its output"; "{result:?}");
    }

    let writes = control.calls(Op::StateWrite);
    let seconds = since.elapsed().as_secs() + 1;
    promise!(
        // The worker also reports itself and its runs every 15 seconds.
        writes as u64 <= seconds + JOBS + 2 * seconds.div_ceil(15),
        "progress takes one write a second, whatever the number of jobs and reports"; "{writes} writes"
    );

    worker.stop(b.patience()).await;
}

/// The first write of progress takes effect, but its reply is lost.
pub(crate) async fn progress_continues_after_a_lost_reply(h: &dyn Harness) {
    const STEPS: u64 = 450;

    let b = Bench::new(h).await;
    tracked!(b);
    if b.can().inspect != InspectCapability::Full {
        return not_applicable("the backend cannot look up jobs");
    }

    let job = enqueue(
        &b,
        Probe::new("job", [Act::Gated(Act::Report(STEPS).into())]),
    )
    .await;
    let line = Arc::new(FaultyDriver::new(Arc::clone(&b.driver)));
    line.faults().lose(Op::StateWrite, 1);

    let worker = b.worker_on(line, |w| w);
    b.records.started("job", 1, b.patience()).await;
    reaches(&b, &job, STEPS).await;

    b.records.open_gate();
    worker.stop(b.patience()).await;
}

/// The worker stores the outcome and is then lost, before it acknowledges the job.
pub(crate) async fn a_stored_outcome_is_final(h: &dyn Harness) {
    let b = Bench::new(h).await;
    tracked!(b);

    let job = enqueue(
        &b,
        Probe::new("job", [Act::Report(1), Act::Fail("again".into())]),
    )
    .await;

    let line = Arc::new(FaultyDriver::new(Arc::clone(&b.driver)));
    line.faults().slow(Op::Settle, Duration::MAX);
    let lost = b.worker_on(line, |w| w.lease(b.timing.renewable()));

    let result = job.result::<u64>(b.patience()).await;
    promise!(matches!(result, Ok(1)), "the result is stored before the job leaves its queue"; "{result:?}");

    lost.drop_future().await;
    let worker = b.worker(|w| w);
    let metrics = worker.reported(1, b.patience() * 2).await;
    promise!(
        metrics[0].outcome == JobOutcome::Succeeded && b.records.runs().len() == 1,
        "the next worker acknowledges the job without running it"; "{metrics:?}"
    );

    let again = job.result::<u64>(Duration::ZERO).await;
    promise!(matches!(again, Ok(1)), "the output is kept"; "{again:?}");
    has_status(&job, JobStatus::Done, "after that").await;

    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_requeued_dead_letter_gets_a_new_outcome(h: &dyn Harness) {
    let b = Bench::new(h).await;
    tracked!(b);
    if b.can().inspect == InspectCapability::None {
        return not_applicable("the backend cannot requeue dead letters");
    }

    let job = enqueue(
        &b,
        Probe::new(
            "job",
            [
                Act::Permanent("bad".into()),
                Act::Fail("retried".into()),
                Act::Succeed,
            ],
        ),
    )
    .await;

    let worker = b.worker(|w| w);
    worker.reported(1, b.patience()).await;
    let client = b.client();
    client.expect_dead_letters(1).await;

    let queue = b.queue();
    let inspect = queue.inspect().expect("the driver can be inspected");
    let which = goqueue_core::driver::Selection::All;
    let requeued = inspect.requeue_dead(&client.queue, which).await;
    promise!(matches!(requeued, Ok(1)), "the dead letter is requeued"; "{requeued:?}");

    let result = job.result::<()>(b.patience()).await;
    promise!(result.is_ok(), "the job runs again and succeeds"; "{result:?}");
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_requeued_dead_letter_has_not_ended_and_can_be_cancelled(h: &dyn Harness) {
    let b = Bench::new(h).await;
    tracked!(b);
    if b.can().inspect == InspectCapability::None {
        return not_applicable("the backend cannot requeue dead letters");
    }

    let probe = Probe::new("job", [Act::Permanent("bad".into()), Act::Succeed]);
    let job = enqueue(&b, probe).await;
    let client = b.client();
    let worker = b.worker(|w| w);
    worker.reported(1, b.patience()).await;
    client.expect_dead_letters(1).await;
    worker.stop(b.patience()).await;

    let queue = b.queue();
    let inspect = queue.inspect().expect("the driver can be inspected");
    let which = goqueue_core::driver::Selection::Ids(vec![job.id()]);
    let requeued = inspect.requeue_dead(&client.queue, which).await;
    promise!(matches!(requeued, Ok(1)), "the dead letter is requeued"; "{requeued:?}");

    let status = job.status().await;
    promise!(status.as_ref().is_ok_and(|now| !now.has_ended()), "the job has not ended"; "{status:?}");

    job.cancel().await.expect("the job is cancelled");
    let worker = b.worker(|w| w);
    let result = job.result::<()>(b.patience()).await;
    promise!(result.is_err(), "the job does not run again"; "{result:?}");
    has_status(&job, JobStatus::Cancelled, "after that").await;

    worker.stop(b.patience()).await;
}

/// Two workers end the same job, since the first one lost its lease while it stored the outcome.
/// Both accept the outcome that is stored first.
pub(crate) async fn the_first_outcome_wins(h: &dyn Harness) {
    let b = Bench::new(h).await;
    tracked!(b);

    let job = enqueue(
        &b,
        Probe::new("job", [Act::Succeed, Act::Permanent("late".into())]),
    )
    .await;

    let line = Arc::new(FaultyDriver::new(Arc::clone(&b.driver)));
    let control = line.faults();
    control.slow(Op::Extend, Duration::MAX);
    control.slow(Op::StateWrite, b.timing.renewable() * 2);
    let first = b.worker_on(line, |w| w.lease(b.timing.renewable()).concurrency(1));
    b.records.started("job", 1, b.patience()).await;
    control.fail(Op::Claim, usize::MAX);

    let second = b.worker(|w| w);
    let metrics = second.reported(1, b.patience() * 2).await;
    let is_dead = matches!(metrics[0].outcome, JobOutcome::Dead(_));
    promise!(is_dead, "the second worker dead-letters the job"; "{metrics:?}");

    b.elapse(b.timing.renewable() * if b.timing.is_virtual { 5 } else { 2 })
        .await;
    let status = job.status().await;
    promise!(
        matches!(&status, Ok(JobStatus::Dead { error, .. }) if error == "late"),
        "the status stays dead after the first worker has ended"; "{status:?}"
    );

    first.stop(b.patience()).await;
    second.stop(b.patience()).await;
}
