//! Single jobs that are pushed concurrently are sent together.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use goqueue_core::{
    Error, JobId, QueueName, Result, async_trait,
    driver::{Capabilities, Driver, NewJob, PushOutcome},
};
use goqueue_memory::MemoryDriver;
use tokio::{
    runtime::{Builder, Runtime},
    time::{sleep, timeout},
};

use crate::wrap::{Around, Wrapped};

const CALL: Duration = Duration::from_millis(10);

/// A driver that handles one push at a time, refuses jobs with the body `refused`, and fails calls
/// that contain the body `broken`.
#[derive(Debug)]
struct OneAtATime {
    inner: Arc<dyn Driver>,
    capabilities: Capabilities,
    calls: AtomicUsize,
}

fn driver() -> (Arc<Wrapped<OneAtATime>>, Arc<dyn Driver>) {
    let inner = MemoryDriver::new();
    let mut capabilities = inner.capabilities().clone();
    capabilities.batch.single_pushes = 1;
    let driver = Arc::new(Wrapped(OneAtATime {
        inner: Arc::new(inner),
        capabilities,
        calls: AtomicUsize::new(0),
    }));
    (Arc::clone(&driver), driver)
}

fn error() -> Error {
    Error::Backend {
        driver: "memory",
        operation: "push",
        transient: true,
        source: "no connection".into(),
    }
}

#[async_trait]
impl Around for OneAtATime {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        sleep(CALL).await;
        if jobs.iter().any(|job| job.body == "broken") {
            return Err(error());
        }
        let refuse = |job: &NewJob| match &job.body[..] {
            b"refused" => PushOutcome::Refused(error()),
            _ => PushOutcome::Stored,
        };
        Ok(jobs.iter().map(refuse).collect())
    }
}

fn job(body: &'static str) -> NewJob {
    NewJob {
        id: JobId::new(),
        queue: QueueName::new("work").unwrap(),
        body: body.into(),
        delay: Duration::ZERO,
        ordering_key: None,
        unique: None,
    }
}

#[tokio::test(start_paused = true)]
async fn each_caller_gets_the_outcome_of_its_job() {
    let (calls, driver) = driver();
    let body = |n| if n % 3 == 0 { "refused" } else { "stored" };
    let pushes = (0..50).map(|n| driver.push_one(job(body(n))));
    for (n, outcome) in join_all(pushes).await.into_iter().enumerate() {
        let is_stored = matches!(outcome.unwrap(), PushOutcome::Stored);
        assert_eq!(is_stored, n % 3 != 0, "job {n}");
    }
    // The first job is sent at once, the others together.
    assert_eq!(calls.0.calls.load(Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn an_error_reaches_every_caller_of_its_call() {
    let (_, driver) = driver();
    let bodies = ["stored", "stored", "broken", "stored"];
    let results = join_all(bodies.map(|body| driver.push_one(job(body)))).await;
    assert!(results[0].is_ok());
    for result in &results[1..] {
        assert!(
            result.as_ref().is_err_and(Error::is_transient),
            "{result:?}"
        );
    }
    assert!(driver.push_one(job("stored")).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_push_does_not_affect_others() {
    let (calls, driver) = driver();
    let (first, dropped, last) = tokio::join!(
        timeout(CALL / 2, driver.push_one(job("stored"))),
        timeout(CALL / 4, driver.push_one(job("broken"))),
        driver.push_one(job("stored")),
    );
    assert!(first.is_err() && dropped.is_err());
    assert!(matches!(last, Ok(PushOutcome::Stored)), "{last:?}");
    assert_eq!(calls.0.calls.load(Ordering::SeqCst), 2);
}

/// A thread without a runtime creates one for a single call, and keeps it for the next.
#[test]
fn a_runtime_that_is_not_running_delays_no_other_caller() {
    let (_, driver) = driver();
    let service = Runtime::new().unwrap();
    let single = |_| Builder::new_current_thread().enable_time().build().unwrap();
    let [first, second] = [(); 2].map(single);
    let push_after = |wait: Duration| {
        let driver = Arc::clone(&driver);
        service.spawn(async move {
            sleep(wait).await;
            driver.push_one(job("stored")).await
        })
    };
    // Each of them is collected while the call of another runtime is in progress.
    let others = [CALL / 2, CALL * 3 / 2, CALL * 5 / 2].map(push_after);
    for single in [&first, &second] {
        let pushed = single.block_on(driver.push_one(job("stored")));
        assert!(matches!(pushed, Ok(PushOutcome::Stored)), "{pushed:?}");
    }
    for other in others {
        let pushed = service.block_on(async { timeout(CALL * 500, other).await });
        let pushed = pushed.expect("the job is sent").unwrap();
        assert!(matches!(pushed, Ok(PushOutcome::Stored)), "{pushed:?}");
    }
}
