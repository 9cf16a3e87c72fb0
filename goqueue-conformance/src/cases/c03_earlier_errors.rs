//! The errors of earlier attempts can be read.

use crate::{
    check::not_applicable,
    harness::Harness,
    tools::{Act, Bench, Probe, QUEUE},
};

pub(crate) async fn the_last_errors_stay_with_a_dead_letter(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if b.driver.state().is_none() {
        return not_applicable("the backend has no state store");
    }

    let fail = |error: &str| Act::FailFor {
        millis: 1,
        error: error.into(),
    };
    let acts = [fail("one"), fail("two"), Act::Permanent("three".into())];
    let job = b
        .queue()
        .job(QUEUE, b.enqueue(Probe::new("job", acts)).await);

    let worker = b.worker(|w| w);
    worker.reported(3, b.patience()).await;

    b.until("the job has the errors of attempts 1 and 2", async || {
        let errors = job.details().await.unwrap_or_default().errors;
        errors
            .iter()
            .map(|one| (one.attempt, &*one.error))
            .eq([(1, "one"), (2, "two")])
    })
    .await;

    worker.stop(b.patience()).await;
}
