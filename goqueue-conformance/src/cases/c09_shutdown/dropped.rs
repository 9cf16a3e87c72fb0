//! Dropped workers and workers that run only for milliseconds.

use std::time::Duration;

use super::{LateReply, have_attempt_one};
use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, Probe, Run},
};

/// Timeouts, `select!` and aborted tasks all drop the future of the worker.
pub(crate) async fn a_dropped_worker_releases_its_jobs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    for n in 0..6 {
        b.enqueue(Probe::new(format!("job {n}"), [Act::Endless]))
            .await;
    }

    let worker = b.worker(|w| w.concurrency(3));
    b.records
        .until("three jobs run", b.patience(), |runs| runs.len() == 3)
        .await;
    worker.drop_future().await;

    let jobs = b.client().take(6).await;
    have_attempt_one(&b, &jobs);
    promise!(
        b.records.runs().iter().all(|run| run.end.is_some_and(|end| end.is_dropped)),
        "the running handlers are dropped and no other job starts";
        "the runs were:{}",
        b.records.summary()
    );
}

pub(crate) async fn a_dropped_worker_reserves_no_more_jobs(h: &dyn Harness) {
    const JOBS: usize = 5;

    let b = Bench::new(h).await;
    let worker = b.worker(|w| w);
    // The reservation of the worker waits for a job.
    b.elapse(b.lease() / 10).await;
    worker.drop_future().await;

    for n in 0..JOBS {
        b.enqueue(Probe::succeeding(format!("job {n}"))).await;
    }
    b.elapse(b.lease() * 2).await;

    let jobs = b.client().take(JOBS).await;
    have_attempt_one(&b, &jobs);
}

pub(crate) async fn a_dropped_worker_loses_no_reservation(h: &dyn Harness) {
    const JOBS: usize = 3;

    let b = Bench::new(h).await;
    for n in 0..JOBS {
        b.enqueue(Probe::succeeding(format!("job {n}"))).await;
    }

    let late = LateReply::on(&b);
    let worker = b.worker_on(late.clone(), |w| w.concurrency(JOBS));
    late.0.has_claimed(&b).await;

    worker.drop_future().await;
    late.0.reply.cancel();
    b.elapse(LateReply::BY).await;

    let jobs = b.client().take(JOBS).await;
    have_attempt_one(&b, &jobs);
    let runs = b.records.runs().len();
    let told = b.records.summary();
    promise!(runs == 0, "jobs that arrive after the drop do not start"; "the runs were:{told}");
}

/// The workers end in different ways, in the middle of reservations, runs and settlements. All jobs
/// must come back before their lease expires and without using up an attempt.
pub(crate) async fn short_lived_workers_lose_nothing(h: &dyn Harness) {
    const JOBS: usize = 300;
    const PATIENCE: Duration = Duration::from_secs(60);

    let b = Bench::new(h).await;
    let attempts = if b.can().release_without_attempt {
        1
    } else {
        1_000
    };

    let jobs = (0..JOBS).map(|n| Probe::working(format!("job {n}"), Duration::from_millis(2)));
    let enqueued = b.queue().enqueue_all(jobs).max_attempts(attempts).await;
    promise!(enqueued.is_ok(), "the jobs are stored"; "{enqueued:?}");

    let are_done = |runs: &[Run]| {
        let has_ended = |run: &&Run| run.end.is_some_and(|end| !end.is_dropped);
        runs.iter().filter(has_ended).count() >= JOBS
    };

    for life in (10..200).step_by(7) {
        if are_done(&b.records.runs()) {
            break;
        }

        let mut worker = b.worker(|w| w.lease(PATIENCE * 2).shutdown_grace(Duration::ZERO));
        tokio::time::sleep(Duration::from_millis(life)).await;
        match life % 3 {
            0 => worker.drop_future().await,
            1 => {
                worker.handle.abort();
                worker.end(PATIENCE).await;
            }
            _ => {
                worker.stop(PATIENCE).await;
            }
        }
    }

    let last = b.worker(|w| w);
    b.records
        .until("every job has succeeded", PATIENCE, are_done)
        .await;
    b.client().is_over(0).await;
    last.stop(b.patience()).await;
}
