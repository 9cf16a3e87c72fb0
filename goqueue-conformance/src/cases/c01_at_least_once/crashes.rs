//! Crashes of workers, processes and servers.

use std::time::Duration;

use goqueue_core::{RetryPolicy, WorkerBuilder};

use super::runs_with_attempts;
use crate::{
    check::promise,
    harness::{Harness, NoServer},
    process::{Arguments, Child, Program},
    tools::{Act, Bench, FAR, Probe, Run},
};

/// To the backend, a worker that has lost its connection looks like one that has crashed.
pub(crate) async fn a_crashed_worker_loses_nothing(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (line, faults) = h.faulty(&b.store).await;
    b.enqueue(Probe::new("job", [Act::work(FAR), Act::Succeed]))
        .await;
    let first = b.worker_on(line, |w| w.lease(b.timing.renewable()));
    b.records.started("job", 1, b.patience()).await;

    faults.cut().await;
    let second = b.worker(|w| w);
    b.records.started("job", 2, b.patience()).await;
    runs_with_attempts(&b, "job", &[1, 2]);
    b.client().is_over(0).await;

    faults.restore().await;
    b.elapse(b.lease() * 2).await;
    runs_with_attempts(&b, "job", &[1, 2]);

    first.stop(b.patience()).await;
    second.stop(b.patience()).await;
}

pub(crate) async fn a_killed_process_loses_nothing(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().durable {
        return dies_with_its_process(h).await;
    }

    b.enqueue(Probe::new("job", [Act::Announce])).await;
    let arguments = Arguments::default()
        .with("store", &b.store)
        .with("lease", &b.timing.renewable().as_millis());
    let mut child = Child::start(h.name(), Program::Worker, &arguments);
    child.hear("running job 1", b.patience()).await;
    child.kill();

    // This process has not seen the first run, so its own first run follows the same script.
    let client = b.client();
    let killed = tokio::time::Instant::now();
    let job = loop {
        client.upkeep().await;
        if let Some(job) = client.reserve(1).await.pop() {
            break job;
        }

        let limit = b.timing.renewable() + b.timing.late() + Duration::from_secs(1);
        promise!(
            killed.elapsed() < limit,
            "the job of a killed process can be reserved again within {limit:?}";
            "reserve returned no job"
        );
        b.elapse(b.timing.tolerance / 20).await;
    };

    promise!(job.attempt == 2, "the job is redelivered as attempt 2"; "attempt {}", job.attempt);
    client.ack(&job.lease).await;
    client.is_over(0).await;
}

pub(crate) async fn a_restarted_backend_keeps_its_jobs(h: &dyn Harness) {
    let b = Bench::to_restart(h).await;
    if !b.can().durable {
        return dies_with_its_process(h).await;
    }

    let client = b.client();
    let dead = client.put("dead").await;
    let letter = client.take_one().await;
    client.dead_letter(&letter.lease).await;
    let held = client.put("held").await;
    let running = client.take_briefly().await;
    let ready = client.put("ready").await;
    let mut later = client.job("scheduled");
    later.delay = b.lease() * 2;
    let scheduled = client.store(later).await;

    if h.restart_server(&b.store).await == Err(NoServer) {
        // A managed service cannot be restarted, so close the handle and connect again.
        let closed = client.driver.close().await;
        promise!(closed.is_ok(), "the only handle closes without an error"; "{closed:?}");
    }

    let client = b.another().await;
    // A backend that has just started may refuse the first calls.
    b.until("the restarted backend replies", async || {
        client.driver.ping().await.is_ok()
    })
    .await;

    b.elapse(b.lease() * 2).await;
    let mut ids: Vec<_> = client
        .take(3)
        .await
        .into_iter()
        .map(|job| job.lease.id)
        .collect();
    ids.sort_unstable();

    promise!(
        ids == [held, ready, scheduled],
        "the running, the ready and the scheduled job ({held}, {ready}, {scheduled}) are still there";
        "{ids:?}"
    );
    promise!(
        running.lease.id == held,
        "the job that was running when the backend stopped is {held}";
        "{running:?}"
    );
    if let Some(letters) = client.expect_dead_letters(1).await {
        promise!(letters[0].id == dead, "the dead letter {dead} is still there"; "{letters:?}");
    }
}

/// Checks that a driver whose jobs die with the process has no server to restart.
async fn dies_with_its_process(h: &dyn Harness) {
    let here = Bench::to_restart(h).await;
    let there = Bench::new(h).await;
    let restarted = h.restart_server(&here.store).await;
    promise!(
        restarted == Err(NoServer),
        "a driver that is not durable has no server to restart";
        "the harness restarted one"
    );

    here.client().put("here").await;
    there
        .client()
        .finds_nothing("another store does not see this job")
        .await;
}

/// Three workers whose connections are cut, lose replies and fail in turn. One worker is dropped.
pub(crate) async fn random_faults_lose_nothing(h: &dyn Harness) {
    const JOBS: usize = 60;
    let b = Bench::new(h).await;

    for n in 0..JOBS {
        let work = Act::work(b.lease() / 10);
        let acts = if n % 5 == 0 {
            vec![Act::Fail("at first".into()), work]
        } else {
            vec![work]
        };
        let job = Probe::new(format!("job {n}"), acts);
        // Every lost lease uses up an attempt.
        let enqueued = b.queue().enqueue(job).max_attempts(1_000).await;
        promise!(enqueued.is_ok(), "the job is stored"; "{enqueued:?}");
    }

    let soon = RetryPolicy::constant(b.lease() / 10);
    let mut lines = Vec::new();
    let mut workers = Vec::new();
    for _ in 0..3 {
        let (line, faults) = h.faulty(&b.store).await;
        // A job whose reservation is lost several times counts as one that kills its workers.
        let patient = |w: WorkerBuilder| {
            w.lease(b.timing.renewable())
                .concurrency(2)
                .retry(soon)
                .max_lost_workers(1_000)
        };
        workers.push(b.worker_on(line, patient));
        lines.push(faults);
    }

    for round in 0..9 {
        let one = round % 3;
        let other = (round + 1) % 3;
        let third = (round + 2) % 3;
        lines[one].cut().await;
        lines[other].lose_replies(2).await;
        lines[third].fail_next(3).await;
        b.elapse(b.lease() / 3).await;
        lines[one].restore().await;
        if round == 4 {
            workers.remove(0).drop_future().await;
        }
    }

    for line in &lines {
        line.lose_replies(0).await;
        line.fail_next(0).await;
    }

    let all_succeeded = |runs: &[Run]| {
        (0..JOBS).all(|n| {
            let tag = format!("job {n}");
            let ended = |run: &&Run| run.tag == tag && run.end.is_some_and(|end| !end.is_dropped);
            runs.iter().filter(ended).count() > usize::from(n % 5 == 0)
        })
    };
    b.records
        .until("every job has succeeded", b.patience() * 5, all_succeeded)
        .await;

    // Some jobs may still be leased by a reservation whose reply was lost.
    b.elapse(b.lease() * 2).await;
    b.client().is_over(0).await;

    for worker in workers {
        worker.stop(b.patience()).await;
    }
}
