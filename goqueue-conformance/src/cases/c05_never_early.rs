//! The backend's clock decides when a job is due. A job is never ready early, and it is ready at
//! most one poll interval late. An idle queue causes almost no load.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use goqueue_core::{
    Error,
    driver::{NewJob, Verdict},
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Client, FAR, Probe, RESOLUTION, retry},
    wrap::Spy,
};

pub(crate) async fn a_delayed_job_is_never_early(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let since = Instant::now();
    client
        .store(NewJob {
            delay: b.lease(),
            ..client.job("later")
        })
        .await;

    b.take_after(&client, since, b.lease()).await;
}

pub(crate) async fn a_retried_job_is_never_early(h: &dyn Harness) {
    settled_for_later(h, retry).await;
}

pub(crate) async fn a_released_job_is_never_early(h: &dyn Harness) {
    settled_for_later(h, |delay| Verdict::Release { delay }).await;
}

async fn settled_for_later(h: &dyn Harness, verdict: fn(Duration) -> Verdict) {
    let b = Bench::new(h).await;
    let client = b.client();
    client.put("job").await;
    let job = client.take_one().await;

    let since = Instant::now();
    client.end(&job.lease, verdict(b.lease())).await;
    b.take_after(&client, since, b.lease()).await;
}

pub(crate) async fn the_shortest_delay_is_rounded_up(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let delay = Duration::from_millis(3);
    let since = Instant::now();
    client
        .store(NewJob {
            delay,
            ..client.job("soon")
        })
        .await;

    loop {
        client.upkeep().await;
        let job = client.reserve(1).await.pop();
        let waited = since.elapsed();
        if job.is_some() {
            promise!(
                waited + RESOLUTION >= delay,
                "a delay of {delay:?} is rounded up, not down";
                "the job was reserved after {waited:?}"
            );
            return;
        }

        let latest = delay + b.can().delay.granularity + b.timing.late();
        promise!(
            waited <= latest,
            "the job can be reserved within {latest:?}";
            "reserve returned no job"
        );

        b.elapse(Duration::from_millis(1)).await;
    }
}

pub(crate) async fn a_delay_beyond_the_limit_is_refused(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let Some(limit) = b.can().delay.max else {
        let years = Duration::from_secs(10 * 365 * 86_400);
        let enqueued = b
            .queue()
            .enqueue(Probe::succeeding("far"))
            .delay(years)
            .await;
        promise!(
            enqueued.is_ok(),
            "a driver without a delay limit accepts a delay of ten years";
            "{enqueued:?}"
        );

        client.finds_nothing("the job is due in ten years").await;
        client.holds("one scheduled job", [0, 1, 0, 0]).await;
        return;
    };

    let beyond = limit + Duration::from_secs(1);
    let enqueued = b
        .queue()
        .enqueue(Probe::succeeding("far"))
        .delay(beyond)
        .await;

    promise!(
        matches!(enqueued, Err(Error::DelayTooLong { delay, limit: told, .. })
            if delay == beyond && told == limit),
        "enqueue returns `DelayTooLong` with the delay of {beyond:?} and the limit of {limit:?}";
        "{enqueued:?}"
    );
    client.is_over(0).await;
}

pub(crate) async fn a_time_in_the_past_is_due_now(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let enqueued = b
        .queue()
        .enqueue(Probe::succeeding("past"))
        .at(SystemTime::UNIX_EPOCH)
        .await;

    promise!(enqueued.is_ok(), "enqueue accepts a time in the past"; "{enqueued:?}");
    b.client().take_one().await;
}

pub(crate) async fn a_waiting_reservation_gets_a_new_job_at_once(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let producer = b.client();
    let consumer = b.another().await;
    let _upkeep = KeepUp::of(&consumer);

    // A single job may be dispatched directly to the reservation, but a batch never is.
    for count in [1, 2] {
        let (jobs, pushed) = tokio::join!(consumer.reserve_for(1, b.patience() * 2), async {
            b.elapse(b.lease() / 2).await;
            match count {
                1 => drop(producer.put("job").await),
                _ => drop(
                    producer
                        .push_all(vec![producer.job("one"), producer.job("two")])
                        .await,
                ),
            }
            Instant::now()
        });

        promise!(jobs.len() == 1, "the waiting reserve returns the new job"; "{jobs:?}");
        let waited = pushed.elapsed();
        promise!(
            waited <= b.timing.late(),
            "the waiting reserve returns within {:?} after the push of {count} jobs",
            b.timing.late();
            "after {waited:?}"
        );
    }
}

pub(crate) async fn a_waiting_reservation_gets_a_job_when_it_is_due(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let _upkeep = KeepUp::of(&client);

    let since = Instant::now();
    client
        .store(NewJob {
            delay: b.lease(),
            ..client.job("later")
        })
        .await;

    let jobs = client.reserve_for(5, b.patience() * 2).await;
    let waited = since.elapsed();

    let latest = b.lease() + b.can().delay.granularity + b.timing.late();
    promise!(
        jobs.len() == 1 && waited + RESOLUTION >= b.lease() && waited <= latest,
        "the waiting reserve returns the job after {:?} to {latest:?}",
        b.lease();
        "{} jobs after {waited:?}",
        jobs.len()
    );
}

pub(crate) async fn a_waiting_reservation_gets_a_job_whose_lease_ends(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    client.put("job").await;
    client.take_briefly().await;
    let _upkeep = KeepUp::of(&client);

    let since = Instant::now();
    let jobs = client.reserve_for(5, b.patience() * 2).await;
    let waited = since.elapsed();

    let latest = b.lease() + b.timing.late();
    promise!(
        jobs.len() == 1 && waited <= latest,
        "the waiting reserve returns the job whose lease expires, within {latest:?}";
        "{} jobs after {waited:?}",
        jobs.len()
    );
}

pub(crate) async fn a_wait_ends_on_time(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let wait = b.lease();
    let since = Instant::now();
    let jobs = client.reserve_for(5, wait).await;
    let waited = since.elapsed();

    let latest = wait + b.timing.late();
    promise!(
        jobs.is_empty() && waited + RESOLUTION >= wait && waited <= latest,
        "with no ready job, reserve waits for {wait:?} and returns no jobs within {latest:?}";
        "{} jobs after {waited:?}",
        jobs.len()
    );
}

pub(crate) async fn a_wait_can_be_cancelled(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let request = client.request(5, FAR);
    let cancel = request.cancel.clone();

    let (jobs, cancelled) = tokio::join!(client.driver.reserve(request), async {
        b.elapse(b.lease() / 4).await;
        cancel.cancel();
        Instant::now()
    });
    let waited = cancelled.elapsed();

    promise!(
        matches!(&jobs, Ok(jobs) if jobs.is_empty()) && waited <= b.timing.late(),
        "a cancelled reserve returns no jobs within {:?}",
        b.timing.late();
        "{jobs:?} after {waited:?}"
    );

    client.put("job").await;
    let job = client.take_one().await;
    promise!(
        job.attempt == 1,
        "a cancelled reserve does not take jobs that are pushed later (attempt 1)";
        "{job:?}"
    );
}

pub(crate) async fn many_due_jobs_do_not_delay_a_claim(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let limit = b.can().batch.jobs.min(100);

    // With 100 jobs per call, storing thousands of jobs would take longer than the delay.
    let count = match b.can().batch.jobs {
        _ if b.timing.is_virtual => 5_000,
        ..=100 => 500,
        _ => 2_000,
    };

    let since = Instant::now();
    for _ in 0..count / limit.min(count) {
        let job = || NewJob {
            delay: b.lease() * 2,
            ..client.job("later")
        };
        client.push_all((0..limit).map(|_| job()).collect()).await;
    }
    let stored = count / limit * limit;

    let first = client.put("now").await;
    let job = client.take_one().await;
    promise!(
        job.lease.id == first || since.elapsed() >= b.lease() * 2,
        "the ready job {first} can be reserved next to {stored} scheduled jobs";
        "{job:?}"
    );

    client.ack(&job.lease).await;
    b.elapse(b.lease() * 2 + b.timing.tolerance).await;

    let since = Instant::now();
    // One pass only: a reservation must not wait until all jobs are promoted.
    let passed = client
        .driver
        .maintain(std::slice::from_ref(&client.queue))
        .await;
    let jobs = client.reserve(10).await;
    let took = since.elapsed();

    promise!(
        passed.is_ok() && !jobs.is_empty() && took <= b.timing.late(),
        "with {stored} jobs due at the same time, reserve returns jobs within {:?}",
        b.timing.late();
        "{} jobs after {took:?}; maintain returned {passed:?}",
        jobs.len()
    );

    client
        .counts("all jobs ready or running", |stats| {
            stats.ready + stats.running == stored as u64 && stats.scheduled == 0
        })
        .await;
}

pub(crate) async fn an_idle_worker_does_not_spin(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let far = NewJob {
        delay: Duration::from_secs(7 * 86_400),
        ..b.client().job("far")
    };
    b.client().store(far).await;

    let spy = Spy::on(Arc::clone(&b.driver));
    let worker = b.worker_on(spy.clone(), |w| w);
    b.elapse(b.lease() / 2).await;

    let since = Instant::now();
    let before = spy.0.calls().len();
    let idle = if b.timing.is_virtual {
        Duration::from_secs(600)
    } else {
        Duration::from_secs(8)
    };
    b.elapse(idle).await;
    let calls = spy.0.calls().len() - before;
    let idle = since.elapsed();

    let allowed = b.timing.idle_calls as usize * idle.as_secs_f64().round() as usize + 4;
    promise!(
        calls <= allowed,
        "an idle worker makes at most {allowed} calls in {idle:?}";
        "it made {calls}"
    );

    b.enqueue(Probe::succeeding("job")).await;
    b.records.ended(1, b.timing.late()).await;
    worker.stop(b.patience()).await;
}

/// Calls `maintain` as a worker does, until it is dropped.
struct KeepUp(CancellationToken);

impl KeepUp {
    fn of(client: &Client) -> Self {
        let token = CancellationToken::new();
        let client = client.clone();
        let stop = token.clone();

        tokio::spawn(stop.run_until_cancelled_owned(async move {
            loop {
                let done = client
                    .driver
                    .maintain(std::slice::from_ref(&client.queue))
                    .await;
                let next = done.map_or(Duration::from_secs(1), |done| done.next);
                sleep(next.max(Duration::from_millis(1))).await;
            }
        }));

        Self(token)
    }
}

impl Drop for KeepUp {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
