//! A step with attempts of its own pauses between them, and an operator can end that pause.

use std::sync::Arc;

use goqueue_core::{Handler, Job, JobContext, JobResult, RetryPolicy};
use serde::{Deserialize, Serialize};

use super::{
    c05_run_now::is_supported,
    c26_waits::{parts, until_suspended},
};
use crate::{
    check::promise,
    harness::Harness,
    tools::{FAR, QUEUE, parts::Notes},
};

/// Has a step whose first attempt fails, and a long pause before its second.
#[derive(Serialize, Deserialize)]
struct Pauses;

impl Job for Pauses {
    const NAME: &'static str = "conformance.pauses";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Pauses {
    async fn handle(self, cx: JobContext) -> JobResult {
        let notes = cx.state::<Notes>()?;
        let attempt = || async {
            notes.add("attempt");
            (notes.count("attempt") > 1).then_some(()).ok_or("down")
        };

        let step = cx.step_with("send").retry(RetryPolicy::constant(FAR));
        step.attempts(2).run(attempt).await?;
        notes.add("sent");
        Ok(())
    }
}

pub(crate) async fn run_now_ends_the_pause_of_a_step(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    if !is_supported(&p.b).await {
        return;
    }

    let worker = p.worker_on(Arc::clone(&p.b.driver), |w| w.register::<Pauses>());
    let enqueued = p.queue.enqueue(Pauses).max_attempts(1).await;
    let id = enqueued.expect("the job is stored").id();
    until_suspended(&p, &worker, id).await;

    // The worker may still be putting the job back.
    p.b.until("the job becomes due", async || {
        let is_due = p.queue.job(QUEUE, id).run_now().await;
        is_due.expect("the job can be run now")
    })
    .await;

    p.until_noted("sent").await;
    let attempts = p.notes.count("attempt");
    promise!(attempts == 2, "the step has two attempts"; "it had {attempts}");
}
