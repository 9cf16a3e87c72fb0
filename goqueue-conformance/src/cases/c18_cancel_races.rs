//! Cancellations that race with a failure, a requeue, or other cancellations.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use goqueue_core::{
    Error, Handler, Job, JobContext, JobError, JobId, JobOutcome, JobResult, Queue,
    driver::{ReserveRequest, Reserved, Selection},
    state::Cancelled,
};
use serde::{Deserialize, Serialize};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, Probe, QUEUE},
};

/// A lease and a timeout that do not end during a case.
const LONG: Duration = Duration::from_secs(120);

/// Returns a queue that can cancel jobs. Without a state store, checks that cancelling is refused.
async fn cancelling(b: &Bench<'_>) -> Option<Queue> {
    let queue = b.impatient(Arc::clone(&b.driver), LONG);
    if queue.state_store().is_some() {
        return Some(queue);
    }

    let refused = queue.cancel_named(QUEUE, Probe::NAME).await;
    promise!(
        matches!(refused, Err(Error::Unsupported { .. })),
        "cancelling returns `Unsupported` without a state store"; "{refused:?}"
    );
    None
}

async fn take(b: &Bench<'_>) -> Reserved {
    let request = ReserveRequest {
        lease: LONG,
        ..b.client().request(1, LONG)
    };

    let mut jobs = b
        .driver
        .reserve(request)
        .await
        .expect("the backend is reachable");
    jobs.pop().expect("a job is ready")
}

async fn cancel(queue: &Queue, id: JobId) {
    let cancelled = queue.job(QUEUE, id).cancel().await;
    promise!(matches!(cancelled, Ok(Cancelled::Stopping)), "the job is being stopped"; "{cancelled:?}");
}

/// A job that cancels itself, and then returns this error.
#[derive(Serialize, Deserialize)]
enum Quit {
    Retry,
    Permanent,
    Snooze,
}

impl Job for Quit {
    const NAME: &'static str = "conformance.quit";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Quit {
    async fn handle(self, cx: JobContext) -> JobResult {
        cancel(cx.state::<Queue>()?, cx.id()).await;
        Err(match self {
            Self::Retry => JobError::retry_in(LONG, "failed"),
            Self::Permanent => JobError::permanent("failed"),
            Self::Snooze => JobError::snooze(LONG),
        })
    }
}

pub(crate) async fn a_job_that_fails_after_its_cancellation_is_cancelled(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let Some(queue) = cancelling(&b).await else {
        return;
    };

    let jobs = queue.enqueue_all([Quit::Retry, Quit::Permanent, Quit::Snooze]);
    jobs.await.expect("the jobs are stored");

    let worker = b.worker(|w| w.register::<Quit>().state(queue).lease(LONG));
    let runs = worker.reported(3, LONG).await;
    promise!(
        runs.iter().all(|run| run.outcome == JobOutcome::Cancelled),
        "all jobs end as cancelled"; "{runs:?}"
    );

    b.client().is_over(0).await;
    worker.stop(LONG).await;
}

pub(crate) async fn a_requeued_dead_letter_is_no_longer_cancelled(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let Some(queue) = cancelling(&b).await else {
        return;
    };

    let client = b.client();
    let mut jobs = Vec::new();
    for tag in ["selected", "other", "live"] {
        let id = b.enqueue(Probe::new(tag, [Act::UntilCancelled])).await;
        jobs.push(take(&b).await.lease);
        cancel(&queue, id).await;
    }

    client.dead_letter(&jobs[0]).await;
    client.dead_letter(&jobs[1]).await;

    let cancel_all = async || {
        queue
            .cancel_named(QUEUE, Probe::NAME)
            .await
            .expect("the name is cancelled");
    };
    cancel_all().await;

    let worker = b.worker(|w| w.lease(LONG));
    let inspect = queue.inspect().expect("the driver can be inspected");
    let selected = Selection::Ids(vec![jobs[0].id, jobs[2].id]);
    for (tag, which) in [("selected", selected), ("other", Selection::All)] {
        let requeued = inspect.requeue_dead(&client.queue, which).await;
        promise!(matches!(requeued, Ok(1)), "one dead letter is requeued"; "{requeued:?}");
        b.records.started(tag, 1, LONG).await;
    }

    client.retry(&jobs[2], Duration::ZERO).await;
    let runs = worker.reported(1, LONG).await;
    promise!(
        runs.len() == 1 && runs[0].id == jobs[2].id && b.records.of("live").is_empty(),
        "only the job that was not a dead letter stays cancelled"; "{runs:?}"
    );

    cancel_all().await;
    let runs = worker.reported(3, LONG).await;
    promise!(
        runs.iter().all(|run| run.outcome == JobOutcome::Cancelled),
        "a later cancellation applies to the requeued jobs"; "{runs:?}"
    );

    worker.stop(LONG).await;
}

pub(crate) async fn many_running_jobs_are_cancelled_at_once(h: &dyn Harness) {
    const JOBS: usize = 300;

    let b = Bench::new(h).await;
    let Some(queue) = cancelling(&b).await else {
        return;
    };

    let jobs = (0..JOBS).map(|_| Probe::new("job", [Act::UntilCancelled]));
    let jobs = queue.enqueue_all(jobs).await.expect("the jobs are stored");
    let worker = b.worker(|w| w.queue(QUEUE, 1).concurrency(JOBS).lease(LONG));
    b.records.started("job", JOBS, LONG).await;

    join_all(jobs.iter().map(|job| cancel(&queue, job.id()))).await;
    let runs = worker.reported(JOBS, LONG).await;
    let other = runs.iter().find(|run| run.outcome != JobOutcome::Cancelled);
    promise!(other.is_none(), "all jobs end as cancelled"; "{other:?}");

    worker.stop(LONG).await;
}
