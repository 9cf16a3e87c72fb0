//! A pause or a cancellation takes effect within two seconds. After that, no affected job starts.

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Error, Job, JobId, JobOutcome, JobStatus, Queue,
    driver::{InspectCapability, JobState, NewJob, PushOutcome, Removal},
    state::Cancelled,
};
use tokio::time::Instant;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, FAR, Probe, RESOLUTION},
    wrap::{FaultyDriver, Op},
};

/// The time after which a pause or a cancellation has to be in effect.
const IN_EFFECT: Duration = Duration::from_secs(2);

/// Continues on a driver with a state store; on others, checks that the calls are refused.
macro_rules! controlled {
    ($bench:expr) => {
        if $bench.driver.state().is_none() {
            return is_refused(&$bench).await;
        }
    };
}

async fn is_refused(b: &Bench<'_>) {
    let queue = b.queue();
    let paused = queue.pause("work").await;
    promise!(
        matches!(&paused, Err(Error::Unsupported { driver, capability: "pause" })
            if *driver == b.can().driver),
        "`pause` returns `Unsupported` without a state store"; "{paused:?}"
    );

    let cancelled = queue.cancel_named("work", Probe::NAME).await;
    promise!(
        matches!(cancelled, Err(Error::Unsupported { capability: "cancel", .. })),
        "`cancel_named` returns `Unsupported` without a state store"; "{cancelled:?}"
    );
}

fn fail_once(retry_in: Duration) -> Act {
    Act::FailFor {
        millis: u64::try_from(retry_in.as_millis()).expect("short"),
        error: "once".into(),
    }
}

async fn pause(queue: &Queue) {
    let paused = queue.pause("work").await;
    paused.unwrap_or_else(|error| panic!("pause failed: {error}"));
}

async fn resume(queue: &Queue) {
    let resumed = queue.resume("work").await;
    resumed.unwrap_or_else(|error| panic!("resume failed: {error}"));
}

pub(crate) async fn one_job_can_be_looked_up(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.can().inspect != InspectCapability::Full {
        let info = b.queue().job("work", JobId::new()).info().await;
        promise!(
            matches!(info, Err(Error::Unsupported { .. })),
            "looking up a job returns `Unsupported`"; "{info:?}"
        );
        return;
    }

    let client = b.client();
    let inspect = client.inspect().expect("the driver can be inspected");
    let look = async |id, state: Option<JobState>, when: &str| {
        let job = inspect.job(&client.queue, id).await;
        let job = job.unwrap_or_else(|error| panic!("looking up a job failed: {error}"));
        let found = job.as_ref().map(|job| job.state);
        promise!(found == state, "{when}, the state of the job is {state:?}"; "{job:?}");
        job
    };

    let later = NewJob {
        delay: b.lease(),
        ..client.job("body")
    };
    let id = client.store(later).await;
    client.put("another").await;
    let far = client
        .store(NewJob {
            delay: FAR,
            ..client.job("far")
        })
        .await;
    look(far, Some(JobState::Scheduled), "before it is due").await;

    b.elapse(b.lease() + b.can().delay.granularity).await;
    client.upkeep().await;
    look(id, Some(JobState::Ready), "when it is due").await;

    let jobs = client.take(2).await;
    let own = jobs
        .iter()
        .find(|job| job.lease.id == id)
        .expect("the job was taken");

    let running = look(id, Some(JobState::Running), "while it runs").await;
    let (attempts, body) = running
        .map(|job| (job.attempts, job.body))
        .unwrap_or_default();
    promise!(
        attempts == 1 && body == "body",
        "the job has one attempt and its body"; "{attempts} attempts, {body:?}"
    );

    client.retry(&own.lease, FAR).await;
    let waiting = look(
        id,
        Some(JobState::Scheduled),
        "while it waits for its retry",
    )
    .await;
    let error = waiting.and_then(|job| job.last_error);
    promise!(error.is_some(), "the job has its last error"; "it has none");

    let elsewhere = inspect.job(&client.on("other").queue, id).await;
    promise!(
        matches!(elsewhere, Ok(None)),
        "the job is not found in another queue"; "{elsewhere:?}"
    );
    look(JobId::new(), None, "if it never existed").await;
}

pub(crate) async fn a_removed_job_frees_its_keys(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.can().inspect != InspectCapability::Full {
        let client = b.client();
        let Some(inspect) = client.inspect() else {
            return super::c06_dead_letters::inspection_is_refused(&b);
        };
        let removed = inspect.remove(&client.queue, JobId::new()).await;
        promise!(
            matches!(removed, Err(Error::Unsupported { .. })),
            "removing a job returns `Unsupported`"; "{removed:?}"
        );
        return;
    }

    let client = b.client();
    let inspect = client.inspect().expect("the driver can be inspected");
    let remove = async |id| {
        let removed = inspect.remove(&client.queue, id).await;
        removed.unwrap_or_else(|error| panic!("remove failed: {error}"))
    };

    for delay in [Duration::ZERO, FAR] {
        let job = NewJob {
            delay,
            ..client.unique("key", FAR)
        };
        let id = client.store(job).await;

        let removed = remove(id).await;
        promise!(
            matches!(&removed, Removal::Removed(body) if body == "unique key"),
            "a job with a delay of {delay:?} is removed, and its body returned"; "{removed:?}"
        );

        let again = remove(id).await;
        promise!(again == Removal::Missing, "a removed job is missing"; "{again:?}");
    }

    client.finds_nothing("the jobs were removed").await;
    let outcome = client.push(client.unique("key", Duration::ZERO)).await;
    promise!(matches!(outcome, PushOutcome::Stored), "the unique key is free"; "{outcome:?}");

    let job = client.take_one().await;
    let running = remove(job.lease.id).await;
    promise!(running == Removal::Running, "a running job is not removed"; "{running:?}");
    client.ack(&job.lease).await;

    // Removes the first, the middle and the last job of an ordering key.
    let mut ids = Vec::new();
    for n in 0..5 {
        ids.push(client.store(client.keyed(format!("{n}"), "k")).await);
    }

    for n in [0, 2, 4] {
        let removed = remove(ids[n]).await;
        promise!(matches!(removed, Removal::Removed(_)), "job {n} of the key is removed"; "{removed:?}");
    }

    for expected in ["1", "3"] {
        let job = client.take_one().await;
        promise!(job.body == expected, "job {expected} of the key is next"; "{:?}", job.body);
        client.ack(&job.lease).await;
    }
    client.is_over(0).await;

    // A job whose worker was lost.
    client.put("lost").await;
    let job = client.take_briefly().await;
    b.elapse(b.lease() + b.timing.tolerance / 10).await;

    let removed = remove(job.lease.id).await;
    promise!(
        matches!(removed, Removal::Removed(_)),
        "a job whose lease has expired is removed"; "{removed:?}"
    );
    client.finds_nothing("the job was removed").await;
    client.is_over(0).await;
}

pub(crate) async fn a_paused_queue_starts_no_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    controlled!(b);

    let queue = b.queue();
    let lines =
        [b.client(), b.another().await].map(|client| Arc::new(FaultyDriver::new(client.driver)));
    // The history is off, since its reads would be counted below as reads of the pause.
    let workers = lines
        .clone()
        .map(|line| b.worker_on(line, |w| w.history(false)));

    // The pause must also apply to workers that already wait for a job, and to jobs that become due
    // or are retried during the pause.
    b.enqueue(Probe::new("retried", [fail_once(b.lease()), Act::Succeed]))
        .await;
    b.records.ended(1, b.patience()).await;

    pause(&queue).await;
    let reads = lines.map(|line| (line.faults().calls(Op::State), line.faults()));
    b.elapse(IN_EFFECT).await;
    if !b.timing.is_virtual {
        b.until("the workers have read the pause", async || {
            reads
                .iter()
                .all(|(before, line)| line.calls(Op::State) > before + 3)
        })
        .await;
    }

    let before = b.records.runs().len();
    for n in 0..5 {
        b.enqueue(Probe::succeeding(format!("paused {n}"))).await;
        b.elapse(b.lease() / 2).await;
    }
    let started = b.records.runs().len() - before;
    promise!(started == 0, "no job of the paused queue starts"; "{started} started");

    let info = queue.paused("work").await;
    promise!(matches!(&info, Ok(Some(_))), "the queue is paused"; "{info:?}");

    resume(&queue).await;
    b.records
        .ended(7, b.patience() + IN_EFFECT + Duration::from_secs(4))
        .await;

    for worker in workers {
        worker.stop(b.patience()).await;
    }
}

pub(crate) async fn a_pause_ends_by_itself_and_survives_restarts(h: &dyn Harness) {
    let b = Bench::new(h).await;
    controlled!(b);

    let since = Instant::now();
    let pause = b
        .queue()
        .pause("work")
        .resume_after(b.lease() * 2)
        .reason("test")
        .await;
    promise!(pause.is_ok(), "the queue is paused"; "{pause:?}");
    b.enqueue(Probe::succeeding("job")).await;

    // A new worker does not start a job before it knows about the pause.
    let worker = b.worker(|w| w);
    b.records.ended(1, b.patience() + IN_EFFECT).await;

    let waited = b.records.runs()[0].started - since;
    promise!(waited + RESOLUTION >= b.lease() * 2, "the job starts after the pause"; "{waited:?}");
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_waiting_job_is_cancelled(h: &dyn Harness) {
    let b = Bench::new(h).await;
    controlled!(b);
    let queue = b.queue();

    if b.can().inspect != InspectCapability::Full {
        let id = b.enqueue(Probe::succeeding("waiting")).await;
        let cancelled = queue.job("work", id).cancel().await;
        let metrics = b.worker(|w| w).reported(1, b.patience()).await;
        promise!(
            metrics[0].outcome == JobOutcome::Cancelled && b.records.runs().is_empty(),
            "a cancelled job that cannot be removed does not start"; "{cancelled:?} {metrics:?}"
        );
        return;
    }

    let delayed = queue
        .enqueue(Probe::succeeding("delayed"))
        .delay(b.lease())
        .unique_key("k");
    let delayed = delayed.await.expect("the job is stored").id();
    let waiting = b.enqueue(Probe::succeeding("waiting")).await;

    for id in [delayed, waiting] {
        let cancelled = queue.job("work", id).cancel().await;
        promise!(matches!(cancelled, Ok(Cancelled::Cancelled)), "the job is cancelled"; "{cancelled:?}");
        let status = queue.job("work", id).status().await;
        promise!(matches!(status, Ok(JobStatus::Gone)), "the job is gone"; "{status:?}");

        let again = queue.job("work", id).cancel().await;
        promise!(matches!(again, Ok(Cancelled::Gone)), "there is no such job"; "{again:?}");
    }

    let next = queue
        .enqueue(Probe::succeeding("next"))
        .unique_key("k")
        .await;
    promise!(matches!(&next, Ok(next) if !next.is_duplicate()), "the unique key is free"; "{next:?}");

    let worker = b.worker(|w| w);
    b.records.ended(1, b.patience()).await;
    b.elapse(b.lease()).await;

    let runs = b.records.runs().len();
    promise!(runs == 1, "only the third job runs"; "{runs} ran");
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_running_job_is_cancelled(h: &dyn Harness) {
    let b = Bench::new(h).await;
    controlled!(b);

    let queue = b.queue();
    let worker = b.worker_on(b.another().await.driver, |w| w);
    let id = b.enqueue(Probe::working("long", FAR)).await;
    b.records.started("long", 1, b.patience()).await;

    let since = Instant::now();
    let cancelled = queue.job("work", id).cancel().await;
    promise!(matches!(cancelled, Ok(Cancelled::Stopping)), "the job is being stopped"; "{cancelled:?}");

    let metrics = worker.reported(1, b.patience()).await;
    let outcome = metrics[0].outcome;
    let took = since.elapsed();
    promise!(outcome == JobOutcome::Cancelled, "the outcome is `Cancelled`"; "{outcome:?}");
    promise!(
        took <= IN_EFFECT + Duration::from_millis(500) + b.timing.late(),
        "the job is stopped within 2.5 s"; "{took:?}"
    );

    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn jobs_are_cancelled_by_name(h: &dyn Harness) {
    let b = Bench::new(h).await;
    controlled!(b);

    let queue = b.queue();
    let worker = b.worker(|w| w.concurrency(1));
    let mut ids = vec![b.enqueue(Probe::working("running", FAR)).await];
    b.records.started("running", 1, b.patience()).await;

    for n in 0..20 {
        ids.push(b.enqueue(Probe::succeeding(format!("waiting {n}"))).await);
    }
    let named = queue.enqueue_raw("other", "{}").queue("work").await;
    let named = named.expect("the job is stored").id();

    let cancelled = queue.cancel_named("work", Probe::NAME).await;
    promise!(cancelled.is_ok(), "all jobs of this name are cancelled"; "{cancelled:?}");
    worker.reported(1, b.patience() + IN_EFFECT).await;

    // The worker either reserves a waiting job and reports it, or removes the job when it reviews
    // the queue's cancellations.
    for id in ids {
        let has_ended = async || {
            worker.metrics().iter().any(|run| run.id == id)
                || matches!(queue.job("work", id).info().await, Ok(None))
        };
        b.until("each job with the name ends", has_ended).await;
    }

    let mut metrics = worker.metrics();
    metrics.retain(|run| run.id != named && run.outcome != JobOutcome::Cancelled);
    promise!(metrics.is_empty() && b.records.runs().len() == 1, "all of them end as cancelled"; "{metrics:?}");

    b.elapse(Duration::from_millis(5)).await;
    b.enqueue(Probe::succeeding("later")).await;
    b.records.started("later", 1, b.patience()).await;

    let left = queue.job("work", named).status().await;
    promise!(
        !matches!(&left, Ok(status) if status.has_ended()),
        "a job with another name is not cancelled"; "{left:?}"
    );

    worker.stop(b.patience()).await;
}

/// The marks of cancelled jobs are removed when the jobs have ended, so any number can be cancelled
/// over time.
pub(crate) async fn a_cancelled_job_stays_cancelled_if_it_is_retried(h: &dyn Harness) {
    let b = Bench::new(h).await;
    controlled!(b);

    let client = b.client();
    let enqueued = b.queue().enqueue(Probe::succeeding("job"));
    let enqueued = enqueued.tracked(FAR).await;
    let id = enqueued.expect("the job is stored").id();
    let job = client.take_one().await;

    let cancelled = b.queue().job("work", id).cancel().await;
    promise!(matches!(cancelled, Ok(Cancelled::Stopping)), "the job is running"; "{cancelled:?}");

    // The job fails before its worker learns of the cancellation.
    client.retry(&job.lease, Duration::ZERO).await;

    let worker = b.worker_on(Arc::clone(&b.driver), |w| w);
    let metrics = worker.reported(1, b.patience()).await;
    promise!(
        metrics[0].outcome == JobOutcome::Cancelled && b.records.runs().is_empty(),
        "the job does not run again"; "{metrics:?}"
    );

    let status = b.queue().job("work", id).status().await;
    promise!(
        matches!(status, Ok(JobStatus::Cancelled)),
        "its outcome is stored, although it did not run"; "{status:?}"
    );

    worker.stop(b.patience()).await;
}
