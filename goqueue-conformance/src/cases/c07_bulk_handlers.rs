//! Each job of a bulk call has its own attempts and outcome.

use std::time::Duration;

use goqueue_core::{BulkHandler, Handler, Job, JobContext, JobResult, Jobs, RetryPolicy, bulk};
use serde::{Deserialize, Serialize};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, FAR, QUEUE, Records},
};

const BAD: usize = 7;

#[derive(Serialize, Deserialize)]
struct Row {
    number: usize,
    of: usize,
}

impl Job for Row {
    const NAME: &'static str = "conformance.row";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Row {
    async fn handle(self, cx: JobContext) -> JobResult {
        // The first call only begins when it has all jobs.
        bulk::handle::<Self>(cx, self.of, FAR).await
    }
}

impl BulkHandler for Row {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        if jobs.iter().any(|row| row.number == BAD) {
            return Err("constraint violated".into());
        }

        for at in 0..jobs.len() {
            jobs.state::<Records>()?.note("row", jobs.context(at));
        }
        Ok(())
    }
}

pub(crate) async fn one_bad_job_of_a_bulk_call_dies_alone(harness: &dyn Harness) {
    let b = Bench::new(harness).await;
    let of = if b.timing.is_virtual {
        500
    } else {
        b.many(100)
    };
    let rows = b
        .queue()
        .enqueue_all((0..of).map(|number| Row { number, of }));
    let rows = rows.max_attempts(2).await.expect("the jobs are stored");

    let worker = b.worker(|w| {
        let retry = RetryPolicy::constant(Duration::ZERO);
        w.register::<Row>()
            .queue(QUEUE, 1)
            .concurrency(10)
            .retry(retry)
    });
    let runs = worker.reported(of + 1, b.patience()).await;

    let failed = runs.iter().filter(|run| run.error.is_some());
    let failed = Vec::from_iter(failed.map(|run| (run.id, run.outcome.as_str())));
    let bad = rows[BAD].id();
    promise!(failed == [(bad, "retried"), (bad, "dead")], "only job {bad} fails, twice"; "{failed:?}");

    let attempts = b.records.attempts("row");
    promise!(attempts == vec![1; of - 1], "each other job succeeds once, in its first attempt"; "{attempts:?}");
    b.client().is_over(1).await;
}
