//! A job that is pushed while a reservation waits goes to that reservation or stays in the queue.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use goqueue_core::{
    Result,
    driver::{InspectCapability, Reserved},
};
use tokio::{
    task::{JoinHandle, yield_now},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Client},
};

const ROUNDS: usize = 20;

/// How many more yields the cancellation waits for in each round.
const STEPS: usize = 8;

pub(crate) async fn a_job_pushed_while_a_wait_ends_is_not_lost(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    is_known(&client).await;

    for round in 0..ROUNDS {
        let (waiting, cancel) = waits(&b, &client).await;

        // Either the push or the cancellation may come first.
        let (ahead, later) = if round % 2 == 0 {
            (0, round * STEPS)
        } else {
            (round, 0)
        };
        let push = async {
            steps(ahead).await;
            client.put("job").await
        };
        let end = async {
            steps(later).await;
            cancel.cancel();
        };
        let (id, ()) = join(push, end).await;

        let job = match got(waiting).await.pop() {
            Some(job) => job,
            None => client.take_one().await,
        };
        promise!(job.lease.id == id, "reserve returns the pushed job {id}"; "{job:?}");
        if b.can().release_without_attempt {
            promise!(
                job.attempt == 1,
                "this is the first delivery (attempt 1)";
                "attempt {} in round {round}",
                job.attempt
            );
        }
        client.ack(&job.lease).await;
    }

    client.is_over(0).await;
}

pub(crate) async fn a_dropped_push_leases_no_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    is_known(&client).await;

    for round in 0..ROUNDS {
        let (waiting, cancel) = waits(&b, &client).await;
        tokio::select! {
            biased;
            _ = client.push(client.job("job")) => {}
            () = steps(round) => {}
        }

        sleep(moment(&b)).await;
        cancel.cancel();
        for job in got(waiting).await {
            client.ack(&job.lease).await;
        }

        // Backends that only estimate their counts cannot be checked.
        if b.can().inspect == InspectCapability::Full {
            let free = |stats: &goqueue_core::driver::QueueStats| stats.running == 0;
            client.counts("no running jobs", free).await;
        }
    }

    // Some of the dropped pushes were stored, and the last one may still be on its way.
    b.until("every stored job has been delivered", async || {
        client.upkeep().await;
        for job in client.reserve(ROUNDS).await {
            client.ack(&job.lease).await;
        }

        let Some(inspect) = client.inspect() else {
            return true;
        };
        let stats = inspect.stats(&client.queue).await;
        stats.is_ok_and(|stats| stats.ready + stats.scheduled + stats.running + stats.dead == 0)
    })
    .await;
}

/// Makes the queue known to the backend.
async fn is_known(client: &Client) {
    client.put("first").await;
    let job = client.take_one().await;
    client.ack(&job.lease).await;
}

/// Starts a reservation that has found the queue empty and waits for a job.
async fn waits(
    b: &Bench<'_>,
    client: &Client,
) -> (JoinHandle<Result<Vec<Reserved>>>, CancellationToken) {
    let request = client.request(1, b.patience());
    let cancel = request.cancel.clone();
    let driver = Arc::clone(&client.driver);
    let waiting = tokio::spawn(async move { driver.reserve(request).await });
    sleep(moment(b)).await;
    (waiting, cancel)
}

async fn got(waiting: JoinHandle<Result<Vec<Reserved>>>) -> Vec<Reserved> {
    let jobs = waiting.await.expect("a reservation does not panic");
    jobs.unwrap_or_else(|error| panic!("reserve failed: {error}"))
}

fn moment(b: &Bench<'_>) -> Duration {
    b.timing.tolerance / 30
}

async fn steps(count: usize) {
    for _ in 0..count {
        yield_now().await;
    }
}
