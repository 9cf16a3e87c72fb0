//! With `unique_until_started`, each enqueue is followed by a new run. Of the jobs with the same
//! key, at most one waits and at most one runs.

use goqueue_core::{Enqueued, Error, Job, JobContext, JobError, driver::Feature};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, FAR},
};

#[derive(Serialize, Deserialize)]
struct Refresh;

impl Job for Refresh {
    const NAME: &'static str = "conformance.refresh";
    const QUEUE: &'static str = "work";
}

pub(crate) async fn one_job_waits_behind_the_one_that_has_started(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let request = || {
        b.queue()
            .enqueue(Refresh)
            .unique_by(7)
            .unique_until_started()
    };

    if b.driver.routing_for(Feature::Replace).is_none() {
        let result = request().await;
        let is_refused = matches!(
            &result,
            Err(Error::Unsupported {
                capability: "unique_until_started",
                ..
            })
        );
        promise!(is_refused, "`unique_until_started` is refused by name"; "{result:?}");
        return;
    }

    let enqueue = async || request().await.expect("enqueue");
    let mut waiting = enqueue().await;
    let again = enqueue().await;
    promise!(again == Enqueued::Duplicate(waiting.id()), "a job that waits has the key"; "{again:?}");

    let (started, mut runs) = mpsc::unbounded_channel();
    let run = move |_: Refresh, cx: JobContext| async move {
        let (answer, answered) = oneshot::channel();
        let _ = started.send((cx.id(), answer));
        answered.await.unwrap_or(Ok(()))
    };
    let worker = b.worker(|worker| worker.handle(run));
    let client = b.client();

    for answer in [
        Ok(()),
        Err(JobError::permanent("broken")),
        Err(JobError::snooze(FAR)),
    ] {
        let (id, end) = timeout(b.patience(), runs.recv())
            .await
            .ok()
            .flatten()
            .expect("a run starts");
        promise!(id == waiting.id(), "the job that has waited runs"; "{id}");

        waiting = enqueue().await;
        promise!(!waiting.is_duplicate(), "a job that has started has freed the key"; "{waiting:?}");
        client.finds_nothing("a job with the key is running").await;
        let again = enqueue().await;
        promise!(again == Enqueued::Duplicate(waiting.id()), "the next job has the key"; "{again:?}");

        let _ = end.send(answer);
    }

    worker.reported(3, b.patience()).await;
    client
        .finds_nothing("a job with the key has started, and is snoozed")
        .await;
    worker.stop(b.patience()).await;
}
