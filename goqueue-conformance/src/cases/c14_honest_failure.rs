//! While the backend is unreachable, enqueueing returns an error and workers keep trying to
//! reconnect. Success is never reported for a job that was not stored.

use std::{sync::Arc, time::Duration};

use goqueue_core::{Error, driver::Driver, worker::HealthStatus};
use tokio::time::Instant;

use crate::{
    check::promise,
    harness::{Harness, NoServer},
    tools::{Bench, FAR, Probe, TestWorker},
    wrap::{FaultyDriver, Op, Spy},
};

pub(crate) async fn an_unreachable_backend_is_an_error(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (line, faults) = h.faulty(&b.store).await;
    let deadline = b.lease();
    let queue = b.impatient(Arc::clone(&line), deadline);
    faults.cut().await;

    let since = Instant::now();
    let answer = queue.enqueue(Probe::succeeding("job")).await;
    let took = since.elapsed();
    promise!(
        matches!(&answer, Err(error) if error.is_transient()),
        "enqueue without a connection returns a transient error";
        "{answer:?}"
    );

    let latest = deadline + b.timing.late();
    promise!(
        took <= latest,
        "enqueue fails within its timeout, {latest:?}";
        "it failed after {took:?}"
    );

    let pinged = queue.ping().await;
    promise!(pinged.is_err(), "ping without a connection returns an error"; "{pinged:?}");

    let bulk = queue
        .enqueue_all([Probe::succeeding("one"), Probe::succeeding("two")])
        .await;
    promise!(
        matches!(&bulk, Err(error @ Error::PartialBatch(failed))
            if error.is_transient() && failed.failed().count() == 2),
        "enqueue_all without a connection returns a transient error for each job";
        "{bulk:?}"
    );

    let client = b.client();
    client.finds_nothing("nothing was stored").await;

    faults.restore().await;
    // This queue has no short timeout, since a call that times out may have stored its job.
    let queue = b.queue_on(line);
    let since = Instant::now();
    while let Err(error) = queue.enqueue(Probe::succeeding("job")).await {
        let waited = since.elapsed();
        promise!(
            waited < b.patience() * 2,
            "enqueue succeeds after the connection is restored";
            "{error}"
        );
        b.elapse(b.timing.tolerance / 10).await;
    }

    client.take_one().await;
    client
        .finds_nothing("jobs that failed to enqueue were not stored later")
        .await;
}

pub(crate) async fn a_hanging_backend_causes_a_timeout(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let line = FaultyDriver::new(Arc::clone(&b.driver));
    line.faults().slow(Op::Push, Duration::MAX);
    line.faults().slow(Op::Ping, Duration::MAX);
    let deadline = b.lease();
    let queue = b.impatient(Arc::new(line), deadline);

    let since = Instant::now();
    let answer = queue.enqueue(Probe::succeeding("job")).await;
    let took = since.elapsed();

    promise!(
        matches!(&answer, Err(error @ Error::Timeout { after, .. })
            if error.is_transient() && *after == deadline),
        "enqueue returns a transient `Timeout` when there is no reply within {deadline:?}";
        "{answer:?}"
    );
    promise!(
        took >= deadline && took <= deadline + b.timing.late(),
        "enqueue fails when its timeout of {deadline:?} is over";
        "it failed after {took:?}"
    );

    let pinged = queue.ping().await;
    promise!(matches!(pinged, Err(Error::Timeout { .. })), "ping returns `Timeout`, too"; "{pinged:?}");
}

pub(crate) async fn a_worker_resumes_automatically(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (line, faults) = h.faulty(&b.store).await;
    let worker = b.worker_on(line, |w| w);

    b.enqueue(Probe::succeeding("before")).await;
    // The job has to be settled before the connection is cut.
    worker.reported(1, b.patience()).await;
    has_health(&b, &worker, HealthStatus::Healthy).await;

    faults.cut().await;
    b.enqueue(Probe::succeeding("meanwhile")).await;
    has_health(&b, &worker, HealthStatus::Unhealthy).await;
    b.elapse(b.lease() * 3).await;

    let told = worker.handle.health().last_error;
    promise!(told.is_some(), "the health of the worker has the last error"; "{told:?}");
    promise!(worker.is_running(), "the worker keeps trying"; "it has stopped");
    promise!(
        b.records.of("meanwhile").is_empty(),
        "no job runs without a connection";
        "the runs were:{}",
        b.records.summary()
    );

    faults.restore().await;
    // Longer than the maximum delay of the backoff.
    let within = Duration::from_secs(10).max(b.timing.late());
    b.records.started("meanwhile", 1, within).await;
    has_health(&b, &worker, HealthStatus::Healthy).await;

    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_worker_backs_off_from_an_unreachable_backend(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (line, faults) = h.faulty(&b.store).await;
    let spy = Spy::on(line);
    faults.cut().await;
    let worker = b.worker_on(spy.clone(), |w| w);

    // By now the backoff has reached its maximum delay.
    b.elapse(Duration::from_secs(5)).await;
    let since = Instant::now();
    let before = spy.0.calls().len();

    b.elapse(Duration::from_secs(10)).await;
    b.until("the worker tries again", async || {
        spy.0.calls().len() > before
    })
    .await;

    let calls = spy.0.calls().len() - before;
    let time = since.elapsed();
    promise!(
        calls as u64 <= 2 * time.as_secs(),
        "a worker without a connection retries with backoff: at most two calls a second";
        "{calls} in {time:?}"
    );

    let report = worker.stop(b.patience()).await;
    promise!(report.finished == 0, "the worker stops without waiting for the backend"; "{report:?}");
}

pub(crate) async fn a_job_that_finishes_without_a_connection_is_settled_later(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (line, faults) = h.faulty(&b.store).await;
    b.enqueue(Probe::gated("job")).await;
    let worker = b.worker_on(line, |w| w);
    b.records.started("job", 1, b.patience()).await;

    faults.cut().await;
    b.records.open_gate();
    b.records.ended(1, b.patience()).await;
    b.elapse(b.lease() / 8).await;
    faults.restore().await;

    worker.reported(1, b.patience()).await;
    b.client().is_over(0).await;
    let runs = b.records.attempts("job");
    promise!(runs == [1], "a short connection loss does not cause a second run"; "attempts {runs:?}");

    worker.stop(b.patience()).await;
}

/// Restarts the backend of an idle worker. Where no server can be restarted, the connection is cut
/// and restored.
pub(crate) async fn a_worker_reconnects_to_a_restarted_backend(h: &dyn Harness) {
    let b = Bench::to_restart(h).await;
    let soon = Duration::from_secs(10).max(b.timing.late());
    let (line, faults) = h.faulty(&b.store).await;
    let worker = b.worker_on(line, |w| w);
    has_health(&b, &worker, HealthStatus::Healthy).await;

    if h.restart_server(&b.store).await == Err(NoServer) {
        faults.cut().await;
        b.elapse(Duration::from_secs(3)).await;
        faults.restore().await;
    }

    let since = Instant::now();
    while let Err(error) = b.queue().enqueue(Probe::succeeding("job")).await {
        promise!(
            since.elapsed() < soon,
            "enqueue succeeds within {soon:?} after the restart";
            "{error}"
        );
        b.elapse(Duration::from_millis(100)).await;
    }

    b.records.ended(1, soon).await;
    has_health(&b, &worker, HealthStatus::Healthy).await;
    b.client().is_over(0).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn an_oversized_payload_is_refused_without_a_call(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let limit = b.can().max_payload;
    let mut can = b.can().clone();
    // A limit that is too high for a test is lowered.
    can.max_payload = limit.min(4 << 20);
    let limit = can.max_payload;

    let spy = Spy::on(Arc::clone(&b.driver));
    let queue = b.queue_on(Arc::new(crate::wrap::Wrapped(Limited {
        inner: spy.clone(),
        can,
    })));

    let answer = queue.enqueue(Probe::succeeding("x".repeat(limit))).await;
    let Err(error) = answer else {
        panic!("expected: a payload of more than {limit} bytes is refused\nhappened: {answer:?}")
    };

    let is_right = matches!(&error, Error::PayloadTooLarge { size, limit: told, .. }
        if *size > limit && *told == limit && error.to_string().contains(&size.to_string())
            && error.to_string().contains(&told.to_string()));
    promise!(
        is_right,
        "the error is `PayloadTooLarge` with the size and the limit of {limit} bytes";
        "{error:?}"
    );
    promise!(!error.is_transient(), "the error is not transient"; "{error:?}");

    let calls = spy.0.count(Op::Push);
    promise!(calls == 0, "the payload is refused without a call to the backend"; "{calls} calls");

    let fitting = "x".repeat(limit - 1_000);
    let answer = queue.enqueue(Probe::succeeding(&fitting)).await;
    promise!(answer.is_ok(), "a payload just below the limit is stored"; "{answer:?}");

    let job = b.client().take_one().await;
    promise!(
        job.body.len() > fitting.len(),
        "the body is delivered in full";
        "{} bytes", job.body.len()
    );
}

#[derive(Debug)]
struct Limited {
    inner: Arc<dyn Driver>,
    can: goqueue_core::driver::Capabilities,
}

impl crate::wrap::Around for Limited {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn capabilities(&self) -> &goqueue_core::driver::Capabilities {
        &self.can
    }
}

pub(crate) async fn a_closed_driver_returns_closed(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let queue = b.queue();

    let waiting = {
        let client = client.clone();
        let request = client.request(1, FAR);
        tokio::spawn(async move { client.driver.reserve(request).await })
    };
    b.elapse(b.lease() / 10).await;

    let closed = tokio::time::timeout(b.patience() * 2, queue.close()).await;
    promise!(matches!(closed, Ok(Ok(()))), "closing a driver succeeds in time"; "{closed:?}");
    let waited = tokio::time::timeout(b.patience(), waiting).await;
    promise!(waited.is_ok(), "a waiting reserve returns when the driver is closed"; "{waited:?}");

    let driver = b.can().driver;
    let says_so =
        |error: Option<Error>| matches!(error, Some(Error::Closed { driver: d }) if d == driver);
    let answers = [
        (
            "enqueue",
            queue.enqueue(Probe::succeeding("job")).await.err(),
        ),
        ("ping", queue.ping().await.err()),
        (
            "reserve",
            client
                .driver
                .reserve(client.request(1, Duration::ZERO))
                .await
                .err(),
        ),
        ("maintain", client.driver.maintain(&[]).await.err()),
    ];

    for (call, error) in answers {
        let told = format!("{error:?}");
        promise!(says_so(error), "{call} on a closed driver returns `Closed`"; "{told}");
    }

    let again = queue.close().await;
    promise!(again.is_ok(), "closing a driver twice succeeds"; "{again:?}");
}

pub(crate) async fn a_closed_driver_stops_the_worker_with_an_error(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let worker = b.worker(|w| w);
    b.elapse(b.lease() / 10).await;

    let closed = b.queue().close().await;
    promise!(closed.is_ok(), "closing a driver succeeds"; "{closed:?}");

    let ended = worker.outcome(b.patience()).await;
    promise!(
        matches!(ended, Some(Err(Error::Closed { .. }))),
        "a worker whose driver was closed stops with the error `Closed`";
        "{ended:?}"
    );
}

async fn has_health(b: &Bench<'_>, worker: &TestWorker, status: HealthStatus) {
    let since = Instant::now();
    // The worker may notice a cut only at the end of its long poll.
    let within = Duration::from_secs(25) + b.patience();

    loop {
        let health = worker.handle.health();
        if health.status == status {
            return;
        }

        let waited = since.elapsed();
        promise!(waited < within, "the health of the worker becomes {status:?}"; "it is {health:?}");
        b.elapse(b.timing.tolerance / 10).await;
    }
}
