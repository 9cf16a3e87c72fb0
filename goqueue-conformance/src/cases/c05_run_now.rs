//! A job runs before it is due only after a call of `run_now`, which changes nothing else about the
//! job.

use goqueue_core::{Error, JobId, driver::NewJob};

use super::c10_order::is_refused;
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Bench, Client, FAR, QUEUE, listed},
};

/// Returns whether the driver supports `run_now`. If not, checks that its error names the missing
/// capability.
pub(super) async fn is_supported(b: &Bench<'_>) -> bool {
    match b.queue().job(QUEUE, JobId::new()).run_now().await {
        Ok(false) => return true,
        other => promise!(
            matches!(&other, Err(Error::Unsupported { capability, .. })
                if capability.starts_with("running a job now") || *capability == "inspection"),
            "running an unknown job now returns false or `Unsupported`"; "{other:?}"
        ),
    }

    not_applicable("the driver refuses to run jobs now");
    false
}

async fn run_now(b: &Bench<'_>, ids: &[JobId], expected: u64) {
    let changed = b.queue().run_now(QUEUE, ids).await;
    promise!(matches!(changed, Ok(changed) if changed == expected), "{expected} jobs become due"; "{changed:?}");
}

async fn later(client: &Client, job: NewJob) -> JobId {
    client.store(NewJob { delay: FAR, ..job }).await
}

pub(crate) async fn run_now_changes_only_the_due_time(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !is_supported(&b).await {
        return;
    }

    let client = b.client();
    let other = b.client().on("other");

    let failed = client.put("failed").await;
    client.retry(&client.take_one().await.lease, FAR).await;
    client.put("running").await;
    let running = client.take_one().await.lease;
    let ready = client.put("ready").await;
    let delayed = later(&client, client.job("delayed")).await;
    later(&client, client.job("not chosen")).await;
    let elsewhere = later(&other, other.job("elsewhere")).await;

    let ids = [failed, running.id, ready, delayed, delayed, elsewhere];
    run_now(&b, &ids, 2).await;
    run_now(&b, &ids, 0).await;
    client
        .holds("3 ready jobs, 1 scheduled and 1 running", [3, 1, 1, 0])
        .await;

    let jobs = client.take(3).await;
    let mut found: Vec<_> = jobs
        .iter()
        .map(|job| (job.lease.id, job.attempt, job.lost))
        .collect();
    found.sort_unstable();
    promise!(
        found == [(failed, 2, 0), (ready, 1, 0), (delayed, 1, 0)],
        "the chosen jobs are delivered, and keep their attempts"; "{}", listed(&jobs)
    );

    client
        .finds_nothing("the other jobs are running or not due")
        .await;
    other.finds_nothing("the call named another queue").await;
    client.ack(&running).await;
}

pub(crate) async fn run_now_keeps_the_order_of_a_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().ordering {
        return is_refused(&b).await;
    }
    if !is_supported(&b).await {
        return;
    }

    let client = b.client();
    let mut ids = Vec::new();
    for body in ["first", "second", "third"] {
        ids.push(later(&client, client.keyed(body, "k")).await);
    }

    run_now(&b, &[ids[2], ids[1]], 2).await;
    client
        .finds_nothing("the first job of the key is not due")
        .await;
    client
        .holds("2 blocked jobs and 1 scheduled", [2, 1, 0, 0])
        .await;

    run_now(&b, &ids, 1).await;
    client.retry(&client.take_one().await.lease, FAR).await;
    run_now(&b, &ids, 1).await;

    for id in ids {
        let job = client.take_one().await;
        promise!(job.lease.id == id, "the jobs of a key run in the order of their pushes"; "{job:?}");
        client.finds_nothing("a job of the key is running").await;
        client.ack(&job.lease).await;
    }

    client.is_over(0).await;
}

pub(crate) async fn run_now_reaches_a_waiting_reservation(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !is_supported(&b).await {
        return;
    }

    let client = b.another().await;
    let id = later(&client, client.job("job")).await;

    let wait = tokio::time::timeout(b.patience(), client.reserve_for(1, b.patience() * 2));
    let (jobs, ()) = tokio::join!(wait, async {
        b.elapse(b.lease() / 2).await;
        run_now(&b, &[id], 1).await;
    });

    promise!(matches!(&jobs, Ok(jobs) if jobs.len() == 1), "the waiting reserve returns the job"; "{jobs:?}");
}
