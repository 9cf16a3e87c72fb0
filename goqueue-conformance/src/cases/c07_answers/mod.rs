//! The worker keeps running, whatever a handler returns and whatever a job contains.

mod unknown_names;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use goqueue_core::{
    JobMetrics, JobOutcome, RetryPolicy,
    dead_letter::DeadReason,
    driver::{JobState, PageRequest},
};
use tokio::time::Instant;

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Act, Bench, FAR, Probe, TestWorker, logged},
    wrap::{Call, Spy},
};

pub(crate) use unknown_names::*;

const AT_ONCE: RetryPolicy = RetryPolicy::constant(Duration::ZERO);

/// Runs one job with a script of `acts` and checks its attempts and outcomes.
async fn script(
    h: &dyn Harness,
    acts: &[Act],
    attempts: &[u32],
    outcomes: &[JobOutcome],
) -> Vec<JobMetrics> {
    let b = Bench::new(h).await;
    b.enqueue(Probe::new("job", acts)).await;

    let worker = b.worker(|w| w.retry(AT_ONCE.max_attempts(3)));
    let patience = b.patience() + b.lease() * outcomes.len() as u32;
    let metrics = worker.reported(outcomes.len(), patience).await;
    b.elapse(b.lease()).await;

    let seen: Vec<_> = worker.metrics().iter().map(|run| run.outcome).collect();
    promise!(seen == outcomes, "the outcomes of {acts:?} are {outcomes:?}"; "{seen:?}");

    let counted = b.records.attempts("job");
    let counts_each_run = counted.iter().copied().eq(1..=attempts.len() as u32);
    promise!(
        counted == attempts || (counts_each_run && !b.can().release_without_attempt),
        "the runs of {acts:?} are attempts {attempts:?}";
        "the runs were:{}",
        b.records.summary()
    );

    goes_on(&b, &worker).await;
    let dead = outcomes
        .iter()
        .filter(|o| matches!(o, JobOutcome::Dead(_)))
        .count();
    b.client().is_over(dead as u64).await;

    worker.stop(b.patience()).await;
    metrics
}

/// Checks that the worker still runs jobs.
async fn goes_on(b: &Bench<'_>, worker: &TestWorker) {
    promise!(worker.is_running(), "the worker is still running"; "it has stopped");

    b.enqueue(Probe::succeeding("afterwards")).await;
    let is_done = |run: &crate::tools::Run| run.tag == "afterwards" && run.end.is_some();
    b.records
        .until("a job enqueued afterwards has run", b.patience(), |runs| {
            runs.iter().any(is_done)
        })
        .await;
}

fn retried() -> JobOutcome {
    JobOutcome::Retried(Duration::ZERO)
}

pub(crate) async fn success_ends_the_job(h: &dyn Harness) {
    script(h, &[Act::Succeed], &[1], &[JobOutcome::Succeeded]).await;
}

pub(crate) async fn any_error_is_retried(h: &dyn Harness) {
    let acts = [
        Act::Fail("first".into()),
        Act::Fail("second".into()),
        Act::Succeed,
    ];
    let metrics = script(
        h,
        &acts,
        &[1, 2, 3],
        &[retried(), retried(), JobOutcome::Succeeded],
    )
    .await;

    let errors: Vec<_> = metrics.iter().map(|run| run.error.as_deref()).collect();
    promise!(
        errors == [Some("first"), Some("second"), None],
        "each run is reported with the error that its handler returned";
        "{errors:?}"
    );
}

pub(crate) async fn an_error_can_set_the_retry_delay(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let delay = b.lease();
    let act = Act::FailFor {
        millis: delay.as_millis() as u64,
        error: "busy".into(),
    };
    b.enqueue(Probe::new("job", [act, Act::Succeed])).await;

    let worker = b.worker(|w| w.retry(AT_ONCE));
    let metrics = worker.reported(2, b.patience() * 2).await;
    promise!(
        metrics[0].outcome == JobOutcome::Retried(delay),
        "the job is retried after the {delay:?} that the handler asked for";
        "{metrics:?}"
    );

    let runs = b.records.of("job");
    let waited = runs[1].started - runs[0].started;
    promise!(
        waited + Duration::from_millis(2) >= delay && runs[1].attempt == 2,
        "attempt 2 starts at least {delay:?} after attempt 1";
        "the runs were:{}",
        b.records.summary()
    );

    worker.stop(b.patience()).await;
}

pub(crate) async fn a_permanent_error_is_not_retried(h: &dyn Harness) {
    let acts = [Act::Permanent("no such user".into())];
    let dead = JobOutcome::Dead(DeadReason::Permanent);
    let metrics = script(h, &acts, &[1], &[dead]).await;

    promise!(
        metrics[0].error.as_deref() == Some("no such user"),
        "the worker reports the error `no such user`";
        "{metrics:?}"
    );
}

pub(crate) async fn a_snooze_does_not_count_an_attempt(h: &dyn Harness) {
    let lease = h.timing().lease;
    let snoozed = JobOutcome::Snoozed(lease);
    let acts = [Act::snooze(lease), Act::snooze(lease), Act::Succeed];

    script(
        h,
        &acts,
        &[1, 1, 1],
        &[snoozed, snoozed, JobOutcome::Succeeded],
    )
    .await;
}

pub(crate) async fn a_discard_is_logged(h: &dyn Harness) {
    let acts = [Act::Discard("the account is closed".into())];
    let metrics = script(h, &acts, &[1], &[JobOutcome::Discarded]).await;

    let lines = logged(&metrics[0].id.to_string());
    promise!(
        lines.iter().any(|line| line.contains("the account is closed")),
        "the log has the id of the job and the reason of the discard";
        "the lines about the job are {lines:?}"
    );
}

pub(crate) async fn a_panic_is_a_failure(h: &dyn Harness) {
    let b = Bench::new(h).await;
    for n in 1..=10 {
        let act = if n == 4 {
            Act::Panic("job 4 panicked".into())
        } else {
            Act::Succeed
        };
        b.enqueue(Probe::new(format!("job {n}"), [act])).await;
    }

    let worker = b.worker(|w| w.concurrency(2).retry(AT_ONCE.max_attempts(2)));
    let metrics = worker.reported(11, b.patience()).await;

    let succeeded = metrics
        .iter()
        .filter(|run| run.outcome == JobOutcome::Succeeded)
        .count();
    promise!(succeeded == 9, "nine of ten jobs succeed"; "{metrics:?}");
    promise!(
        b.records.attempts("job 4") == [1, 2],
        "the job that panics is retried";
        "the runs were:{}",
        b.records.summary()
    );

    let panics: Vec<_> = metrics
        .iter()
        .filter_map(|run| run.error.as_deref())
        .collect();
    promise!(
        panics.len() == 2 && panics.iter().all(|error| error.contains("job 4 panicked")),
        "the worker reports the panic message as the error of both runs";
        "{panics:?}"
    );

    goes_on(&b, &worker).await;
    if let Some(letters) = b.client().expect_dead_letters(1).await {
        promise!(
            letters[0].error.contains("job 4 panicked"),
            "the error of the dead letter is the panic message";
            "{letters:?}"
        );
    }

    b.client().is_over(1).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_timeout_drops_the_handler(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let limit = b.lease() / 4;
    let job = Probe::new("job", [Act::Endless, Act::Succeed]);
    let enqueued = b.queue().enqueue(job).timeout(limit).await;
    promise!(enqueued.is_ok(), "the job is stored"; "{enqueued:?}");

    let since = Instant::now();
    let worker = b.worker(|w| w.retry(AT_ONCE));
    let metrics = worker.reported(2, b.patience()).await;
    promise!(
        metrics[0].outcome == retried()
            && metrics[0].error.as_deref().is_some_and(|error| error.contains("timed out")),
        "a run that times out is retried, and its error says that it timed out";
        "{metrics:?}"
    );

    let run = &b.records.of("job")[0];
    let lasted = run.end.map(|end| (end.is_dropped, end.at - since));
    let allowed = limit..=limit + b.timing.late();
    promise!(
        matches!(lasted, Some((true, lasted)) if allowed.contains(&lasted)),
        "the handler is dropped after {limit:?}";
        "the runs were:{}",
        b.records.summary()
    );

    goes_on(&b, &worker).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn the_workers_timeout_is_the_default(h: &dyn Harness) {
    let b = Bench::new(h).await;
    b.enqueue(Probe::new("job", [Act::Endless, Act::Succeed]))
        .await;

    let worker = b.worker(|w| w.retry(AT_ONCE).timeout(b.lease() / 4));
    let metrics = worker.reported(2, b.patience()).await;
    promise!(
        metrics[0].outcome == retried(),
        "a run that exceeds the timeout of the worker is retried";
        "{metrics:?}"
    );

    worker.stop(b.patience()).await;
}

/// A handler that blocks its thread cannot be dropped. It fails at its next `await`.
pub(crate) async fn a_blocking_handler_is_timed_out(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let limit = b.lease() / 10;
    let blocks = Act::Block {
        millis: b.lease().as_millis() as u64 / 2,
    };

    let job = Probe::new("blocks", [blocks, Act::Succeed]);
    let enqueued = b.queue().enqueue(job).timeout(limit).await;
    promise!(enqueued.is_ok(), "the job is stored"; "{enqueued:?}");

    let worker = b.worker(|w| w.retry(AT_ONCE));
    let metrics = worker.reported(2, b.patience()).await;
    promise!(
        metrics[0].outcome == retried()
            && metrics[0].error.as_deref().is_some_and(|error| error.contains("timed out")),
        "a run that blocks for longer than its timeout is retried, and its error says that it timed out";
        "{metrics:?}"
    );

    let run = &b.records.of("blocks")[0];
    promise!(
        run.end.is_some_and(|end| end.is_dropped),
        "the handler is dropped at its first `await` after the timeout";
        "the runs were:{}",
        b.records.summary()
    );

    goes_on(&b, &worker).await;
    promise!(
        b.records.attempts("blocks") == [1, 2],
        "the job is retried once";
        "the runs were:{}",
        b.records.summary()
    );

    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_panicking_callback_does_not_affect_jobs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    for n in 0..5 {
        b.enqueue(Probe::succeeding(format!("job {n}"))).await;
    }

    let worker = b.worker(|w| w.on_job_complete(|_| panic!("the callback panicked")));
    worker.reported(5, b.patience()).await;

    goes_on(&b, &worker).await;
    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

/// Enqueues bytes that are not an envelope, a payload that does not match its job type, and valid
/// jobs.
pub(crate) async fn an_undecodable_job_is_dead_lettered_immediately(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let garbage = Bytes::from_static(b"\x00\xff no envelope {");
    let bad = client.store(client.job(garbage.clone())).await;

    let enqueued = b
        .queue()
        .enqueue_raw(
            "conformance.probe",
            serde_json::json!({ "tag": 7, "not": "a probe" }),
        )
        .queue(crate::tools::QUEUE)
        .await;
    let odd = enqueued
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id();

    for n in 0..5 {
        b.enqueue(Probe::succeeding(format!("good {n}"))).await;
    }

    let spy = Spy::on(Arc::clone(&b.driver));
    // Otherwise the job with the wrong payload waits for a worker with another version of its type.
    let worker = b.worker_on(spy.clone(), |w| {
        w.retry(AT_ONCE).unknown_job_timeout(Duration::ZERO)
    });
    let metrics = worker.reported(7, b.patience()).await;

    let reserved = spy
        .0
        .calls()
        .iter()
        .map(|call| match call {
            Call::Settle(jobs) => jobs.len(),
            _ => 0,
        })
        .sum::<usize>();
    promise!(reserved == 7, "each of the seven jobs is reserved once"; "{reserved}");

    let dead = JobOutcome::Dead(DeadReason::Undecodable);
    let died = metrics
        .iter()
        .filter(|run| run.outcome == dead && run.attempt == 1)
        .count();
    promise!(
        died == 2,
        "the two jobs that cannot be decoded are dead after one attempt";
        "{metrics:?}"
    );

    b.records.ended(5, b.patience()).await;
    b.client().is_over(2).await;

    if let Some(letters) = client.expect_dead_letters(2).await {
        let letter = |id| letters.iter().find(|letter| letter.id == id);
        promise!(
            letter(bad).is_some_and(|l| l.body == garbage && l.reason == DeadReason::Undecodable
                && !l.error.is_empty()),
            "the dead letter of an invalid envelope has the original bytes and an error";
            "{letters:?}"
        );
        promise!(
            letter(odd).is_some_and(|l| l.reason == DeadReason::Undecodable
                && l.error.contains("expected a string")),
            "the dead letter of an invalid payload has the error of the decoder";
            "{letters:?}"
        );
    }

    worker.stop(b.patience()).await;
}

pub(crate) async fn the_last_error_is_stored_with_the_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    b.enqueue(Probe::failing("job")).await;

    let worker = b.worker(|w| w.retry(RetryPolicy::constant(FAR)));
    worker.reported(1, b.patience()).await;
    worker.stop(b.patience()).await;

    let client = b.client();
    let Some(inspect) = client.inspect() else {
        return crate::cases::c06_dead_letters::inspection_is_refused(&b);
    };

    let page = inspect
        .peek(&client.queue, JobState::Scheduled, PageRequest::first(5))
        .await;
    let kept = match page {
        Ok(page) => page.items.first().and_then(|info| info.last_error.clone()),
        // The capability is checked by `jobs_are_listed_in_every_state`.
        Err(goqueue_core::Error::Unsupported { .. }) => {
            return not_applicable("the backend cannot list jobs");
        }
        Err(error) => panic!("peek failed: {error}"),
    };

    promise!(
        kept.as_deref() == Some("it never works"),
        "the job has the last error, `it never works`";
        "{kept:?}"
    );
}
