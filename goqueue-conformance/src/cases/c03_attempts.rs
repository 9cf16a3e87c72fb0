//! `attempt` starts at 1, is incremented when the job is reserved, and survives crashes. Failures
//! and lost workers have separate limits: a job that kills its process cannot do so forever, and
//! does not use up the attempts of other jobs.

use std::{collections::HashSet, time::Duration};

use goqueue_core::{
    JobOutcome, RetryPolicy,
    dead_letter::DeadReason,
    driver::{Selection, Verdict},
};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Act, Bench, Client, Probe, QUEUE, Run},
};

pub(crate) async fn attempts_count_deliveries(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    client.put("job").await;

    for attempt in 1..=5 {
        let job = client.take_one().await;
        promise!(job.attempt == attempt, "the next delivery is attempt {attempt}"; "{job:?}");
        client.retry(&job.lease, Duration::ZERO).await;
    }
}

pub(crate) async fn attempts_survive_lost_leases(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let one = b.client();
    let other = b.another().await;
    one.put("job").await;

    for attempt in 1..=4 {
        let client = if attempt % 2 == 0 { &other } else { &one };
        let job = client.take_briefly().await;
        promise!(
            job.attempt == attempt,
            "after {} lost leases the next delivery is attempt {attempt}",
            attempt - 1;
            "{job:?}"
        );

        b.elapse(b.lease()).await;
    }
}

pub(crate) async fn lost_deliveries_are_distinguished_from_failures(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    client.put("job").await;

    let mut lost = 0;
    for ending in ["lost", "failed", "released", "lost", "failed", "failed"] {
        let job = client.take_one().await;
        promise!(
            job.lost == lost,
            "the job has {lost} lost deliveries (capability `lost_deliveries`: {})",
            b.can().lost_deliveries;
            "{job:?}"
        );

        match ending {
            "failed" => client.retry(&job.lease, Duration::ZERO).await,
            "released" => client.release(&job.lease, Duration::ZERO).await,
            _ => {
                client.expire(&[job]).await;
                lost += u32::from(b.can().lost_deliveries);
            }
        }
    }
}

pub(crate) async fn attempts_are_counted_per_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let failing = client.put("failing").await;
    let job = client.take_one().await;
    client.retry(&job.lease, Duration::ZERO).await;
    client.put("new").await;

    for job in client.take(2).await {
        let attempt = if job.lease.id == failing { 2 } else { 1 };
        promise!(
            job.attempt == attempt,
            "attempts are counted per job: this delivery is attempt {attempt}";
            "{job:?}"
        );
    }
}

pub(crate) async fn a_release_does_not_count_an_attempt(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    client.put("job").await;
    let first = client.take_one().await;
    client.retry(&first.lease, Duration::ZERO).await;

    let gives_back = b.can().release_without_attempt;
    for n in 0..3 {
        let job = client.take_one().await;
        let attempt = if gives_back { 2 } else { 2 + n };
        promise!(
            job.attempt == attempt,
            "after {n} releases the next delivery is attempt {attempt} \
            (capability `release_without_attempt`: {gives_back})";
            "{job:?}"
        );

        client.release(&job.lease, Duration::ZERO).await;
    }
}

pub(crate) async fn a_job_that_kills_its_workers_is_dead_lettered(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let id = enqueue_with_attempts(&b, 2).await;
    loses(&b, &client, 2).await;
    let mut deliveries = 2;

    // Where a release uses up an attempt, this many releases are allowed on top of the job's
    // attempts.
    let spare = if b.can().release_without_attempt {
        0
    } else {
        20
    };
    for _ in 0..spare {
        let job = client.take_one().await;
        client.release(&job.lease, Duration::ZERO).await;
        deliveries += 1;
    }

    let worker = b.worker(|w| w.max_lost_workers(1));
    let metrics = worker.reported(1, b.patience()).await;
    promise!(
        b.records.runs().is_empty(),
        "a job that has reached its limit of lost workers does not run";
        "the runs were:{}",
        b.records.summary()
    );
    promise!(
        metrics[0].outcome == JobOutcome::Dead(DeadReason::WorkerLost),
        "the worker reports the job as dead because of lost workers";
        "{metrics:?}"
    );

    if let Some(letters) = client.expect_dead_letters(1).await {
        let letter = &letters[0];
        let attempts = deliveries + 1;
        promise!(
            letter.id == id && letter.reason == DeadReason::WorkerLost && letter.attempts == attempts,
            "job {id} is a dead letter with reason `WorkerLost` after {attempts} deliveries";
            "{letter:?}"
        );
        promise!(
            letter.error.contains("the worker was lost"),
            "the error of the dead letter says that the worker was lost";
            "`{}`",
            letter.error
        );
    }

    client.is_over(1).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn the_last_attempt_runs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    enqueue_with_attempts(&b, 3).await;
    loses(&b, &client, 2).await;

    let worker = b.worker(|w| w);
    b.records.ended(1, b.patience()).await;
    let attempts = b.records.attempts("job");
    promise!(attempts == [3], "attempt 3 of 3 runs"; "the runs were attempts {attempts:?}");

    client.is_over(0).await;
    worker.stop(b.patience()).await;
}

/// A lost worker does not count as a failed attempt and does not increase the next delay.
pub(crate) async fn a_lost_worker_is_not_a_failure(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().lost_deliveries {
        return not_applicable("the backend counts lost workers as failures");
    }

    let client = b.client();
    let enqueued = b.queue().enqueue(Probe::failing("job")).max_attempts(2);
    promise!(enqueued.await.is_ok(), "the job is stored"; "enqueue returned an error");
    loses(&b, &client, 2).await;

    let delay = b.lease() / 10;
    let worker = b.worker(|w| w.retry(RetryPolicy::exponential(delay)));
    let metrics = worker.reported(2, b.patience()).await;

    let runs: Vec<_> = metrics
        .iter()
        .map(|run| (run.attempt, run.outcome))
        .collect();
    promise!(
        runs == [
            (3, JobOutcome::Retried(delay)),
            (4, JobOutcome::Dead(DeadReason::Exhausted)),
        ],
        "a job with 2 attempts runs and fails twice after two lost workers";
        "{metrics:?}"
    );

    client.is_over(1).await;
    worker.stop(b.patience()).await;
}

/// One job kills its worker at every run, while other jobs run on the same worker.
pub(crate) async fn only_the_job_that_kills_workers_is_dead_lettered(h: &dyn Harness) {
    const OTHERS: usize = 3;
    let b = Bench::new(h).await;
    if !b.can().lost_deliveries {
        return not_applicable("the backend counts lost workers as failures");
    }

    let client = b.client();
    let killer = b.enqueue(Probe::new("killer", [Act::Endless])).await;
    let work = Act::work(b.lease() / 10);
    for n in 0..OTHERS {
        // These jobs are still running when the first worker is killed.
        let acts = [Act::Endless, work.clone()];
        b.enqueue(Probe::new(format!("slow {n}"), acts)).await;
    }

    let first = b.killable_worker();
    b.records
        .until("all jobs run", b.patience(), |runs| runs.len() > OTHERS)
        .await;
    first.kill().await;

    for nth in 2..=3 {
        b.enqueue(Probe::new(format!("new {nth}"), [work.clone()]))
            .await;
        let worker = b.killable_worker();
        b.records.started("killer", nth, b.patience() * 2).await;
        worker.kill().await;
    }

    let last = b.worker(|w| w);
    let is_done = |run: &&Run| run.end.is_some_and(|end| !end.is_dropped);
    b.records
        .until("all other jobs are done", b.patience() * 2, |runs| {
            let done: HashSet<_> = runs.iter().filter(is_done).map(|run| run.id).collect();
            done.len() == OTHERS + 2
        })
        .await;
    b.until("the killer is dead", async || last.handle.stats().dead > 0)
        .await;

    if let Some(letters) = client.expect_dead_letters(1).await {
        promise!(
            letters[0].id == killer && letters[0].reason == DeadReason::WorkerLost,
            "the job that killed three workers is a dead letter with reason `WorkerLost`";
            "{letters:?}"
        );
    }
    promise!(b.records.of("killer").len() == 3, "the job ran three times"; "{}", b.records.summary());

    client.is_over(1).await;
    last.stop(b.patience()).await;
}

pub(crate) async fn one_lost_worker_costs_no_concurrency(h: &dyn Harness) {
    const JOBS: usize = 20;
    let b = Bench::new(h).await;
    let client = b.client();

    for n in 0..JOBS {
        b.enqueue(Probe::gated(format!("job {n}"))).await;
    }
    client.expire(&client.take(JOBS).await).await;

    let worker = b.worker(|w| w.queue(QUEUE, 1).concurrency(JOBS));
    b.records
        .until("all jobs run at once", b.patience(), |runs| {
            runs.len() == JOBS
        })
        .await;

    b.records.open_gate();
    client.is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn suspects_run_one_at_a_time(h: &dyn Harness) {
    const JOBS: usize = 20;
    let b = Bench::new(h).await;
    if !b.can().lost_deliveries {
        return not_applicable("the backend counts lost workers as failures");
    }

    let client = b.client();
    for n in 0..JOBS {
        b.enqueue(Probe::working(format!("job {n}"), b.lease() / 100))
            .await;
    }

    for _ in 0..2 {
        client.expire(&client.take(JOBS).await).await;
    }

    let second = b.worker(|w| w.concurrency(JOBS));
    b.records.ended(JOBS, b.patience()).await;

    let mut runs = b.records.runs();
    runs.sort_by_key(|run| run.started);
    let overlaps = runs.windows(2).any(|pair| {
        let end = pair[0].end.map(|end| end.at);
        end.is_none_or(|end| end > pair[1].started)
    });
    promise!(
        !overlaps,
        "jobs that lost two workers run one at a time";
        "the runs were:{}",
        b.records.summary()
    );

    b.client().is_over(0).await;
    second.stop(b.patience()).await;
}

pub(crate) async fn a_requeued_job_starts_over(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let Some(inspect) = client.inspect() else {
        return crate::cases::c06_dead_letters::inspection_is_refused(&b);
    };

    client.put("job").await;
    for _ in 0..2 {
        let job = client.take_one().await;
        client.retry(&job.lease, Duration::ZERO).await;
    }

    let job = client.take_one().await;
    client.dead_letter(&job.lease).await;
    client.expect_dead_letters(1).await;

    let moved = inspect.requeue_dead(&client.queue, Selection::All).await;
    promise!(matches!(moved, Ok(1)), "requeue_dead returns 1"; "{moved:?}");

    let job = client.take_one().await;
    promise!(job.attempt == 1, "a requeued job starts again at attempt 1"; "{job:?}");

    client.end(&job.lease, Verdict::Ack).await;
    client.is_over(0).await;
}

async fn enqueue_with_attempts(b: &Bench<'_>, attempts: u32) -> goqueue_core::JobId {
    let enqueue = b
        .queue()
        .enqueue(Probe::succeeding("job"))
        .max_attempts(attempts);
    enqueue
        .await
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id()
}

/// Reserves the job `times` times and lets each lease expire.
async fn loses(b: &Bench<'_>, client: &Client, times: u32) {
    for attempt in 1..=times {
        let job = client.take_briefly().await;
        promise!(job.attempt == attempt, "the next delivery is attempt {attempt}"; "{job:?}");
        b.elapse(b.lease()).await;
    }
}
