//! A new job replaces the waiting job with the same unique key, and the last replacement always
//! runs.

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{Enqueued, driver::Feature};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, FAR, tags},
};

pub(crate) async fn payload_and_time_of_a_waiting_job_are_replaced(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Replace).await else {
        return;
    };
    let client = b.client();

    b.job("1")
        .unique_key("k")
        .unique_for(FAR)
        .await
        .expect("enqueue");
    b.job("2")
        .unique_key("k")
        .replace()
        .delay(FAR)
        .await
        .expect("enqueue");
    client.holds("one scheduled job", [0, 1, 0, 0]).await;

    b.job("3").unique_key("k").replace().await.expect("enqueue");
    let jobs = client.take(1).await;
    promise!(tags(&jobs) == "3", "the last payload runs"; "{}", tags(&jobs));

    client.ack(&jobs[0].lease).await;
    client.is_over(0).await;
}

pub(crate) async fn one_more_run_follows_a_running_job(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Replace).await else {
        return;
    };
    let client = b.client();
    let replace = async |tag| b.job(tag).unique_key("k").replace().await.expect("enqueue");

    replace("1").await;
    let running = client.take_one().await;
    replace("2").await;
    let last = replace("3").await;
    client.finds_nothing("a job with the key is running").await;

    client.ack(&running.lease).await;
    let again = b.job("again").unique_key("k").await.expect("enqueue");
    promise!(again == Enqueued::Duplicate(last.id()), "the last job has the key"; "{again:?}");

    let running = client.take_one().await;
    replace("4").await;
    client.release(&running.lease, Duration::ZERO).await;

    let worker = b.worker(|worker| worker);
    client.is_over(0).await;
    worker.stop(b.patience()).await;
    promise!(b.records.tags() == ["4"], "a job that was replaced while it ran does not run again"; "{:?}", b.records.tags());
}

pub(crate) async fn many_concurrent_replacements_leave_one_job(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Replace).await else {
        return;
    };

    let replace = async |_| b.job("1").unique_key("k").replace().delay(FAR).await;
    for stored in join_all((0..200).map(replace)).await {
        promise!(matches!(stored, Ok(Enqueued::Stored(_))), "each call succeeds"; "{stored:?}");
    }

    b.client().holds("one scheduled job", [0, 1, 0, 0]).await;
}

pub(crate) async fn the_last_of_concurrent_replacements_runs_last(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Replace).await else {
        return;
    };

    let replace = async |delay| {
        for n in 1..=3 {
            b.job(&n.to_string())
                .unique_key("k")
                .replace()
                .delay(delay)
                .await
                .expect("enqueue");
        }
    };

    let worker = b.worker(|worker| worker);
    join_all((0..2).map(|_| replace(FAR))).await;
    b.client().holds("one scheduled job", [0, 1, 0, 0]).await;

    join_all((0..8).map(|_| replace(Duration::ZERO))).await;
    b.client().is_over(0).await;
    worker.stop(b.patience()).await;

    let runs = b.records.tags().concat();
    promise!(runs.ends_with('3'), "the last run has the last payload of a caller"; "{runs}");
}
