//! A dead letter sink of the worker, which may fail.

use std::{future::pending, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{BoxError, DeadLetter, DeadLetters, dead_letter::DeadReason};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe},
};

/// Far shorter than the time for which a worker waits for its sink.
const GRACE: Duration = Duration::from_millis(100);

/// A sink that fails or panics a number of times and stores dead letters after that.
#[derive(Clone, Debug)]
struct Sink(Arc<Mutex<SinkState>>);

#[derive(Debug)]
struct SinkState {
    failures_left: u32,
    panics_left: u32,
    tries: u32,
    letters: Vec<DeadLetter>,
}

impl Sink {
    fn failing(times: u32) -> Self {
        Self::broken(times, 0)
    }

    fn panicking(times: u32) -> Self {
        Self::broken(0, times)
    }

    fn broken(failures_left: u32, panics_left: u32) -> Self {
        let state = SinkState {
            failures_left,
            panics_left,
            tries: 0,
            letters: Vec::new(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn letters(&self) -> Vec<DeadLetter> {
        self.0.lock().letters.clone()
    }

    fn tries(&self) -> u32 {
        self.0.lock().tries
    }
}

#[async_trait]
impl DeadLetters for Sink {
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        let mut state = self.0.lock();
        state.tries += 1;

        if state.panics_left > 0 {
            state.panics_left -= 1;
            panic!("the sink panicked");
        }
        if state.failures_left > 0 {
            state.failures_left -= 1;
            return Err("the sink is full".into());
        }

        state.letters.push(letter);
        Ok(())
    }
}

/// A sink that never answers.
#[derive(Clone, Debug, Default)]
struct Hanging {
    is_called: Arc<Notify>,
}

#[async_trait]
impl DeadLetters for Hanging {
    async fn store(&self, _: DeadLetter) -> Result<(), BoxError> {
        self.is_called.notify_one();
        pending().await
    }
}

pub(crate) async fn a_failing_sink_never_loses_the_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let enqueue = async |name: &str| {
        let job = b.queue().enqueue(Probe::failing(name)).max_attempts(1);
        job.await
            .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
            .id()
    };

    // All three tries of the first letter fail, and two of the second.
    let sink = Sink::failing(5);
    let worker = b.worker(|w| w.dead_letters(sink.clone()));

    enqueue("kept").await;
    worker.reported(1, b.patience() * 3).await;
    promise!(
        sink.tries() == 3 && sink.letters().is_empty(),
        "a sink that keeps failing is tried three times";
        "{sink:?}"
    );
    b.client().is_over(1).await;

    let id = enqueue("passed on").await;
    let metrics = worker.reported(2, b.patience() * 3).await;
    let letters = sink.letters();
    promise!(
        letters.len() == 1 && letters[0].id == id && letters[0].reason == DeadReason::Exhausted,
        "the sink has the dead letter of job {id} before the worker reports the run";
        "{letters:?} {metrics:?}"
    );

    b.client().is_over(1).await;
    promise!(
        b.records.runs().len() == 2,
        "each job runs only once";
        "the runs were:{}",
        b.records.summary()
    );

    worker.stop(b.patience()).await;
}

pub(crate) async fn a_panicking_sink_never_loses_the_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let enqueue = b.queue().enqueue(Probe::failing("job")).max_attempts(1);
    let id = enqueue
        .await
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id();

    let sink = Sink::panicking(2);
    let worker = b.worker(|w| w.dead_letters(sink.clone()).concurrency(1));
    worker.reported(1, b.patience() * 3).await;

    let letters = sink.letters();
    promise!(
        letters.len() == 1 && letters[0].id == id,
        "a sink that panics is retried until it has the dead letter of job {id}";
        "{letters:?}"
    );
    b.client().is_over(0).await;

    b.enqueue(Probe::succeeding("afterwards")).await;
    b.records.started("afterwards", 1, b.patience()).await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn shutdown_releases_a_job_whose_sink_hangs(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let enqueue = b.queue().enqueue(Probe::failing("job")).max_attempts(1);
    let id = enqueue
        .await
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id();

    let sink = Hanging::default();
    let worker = b.worker(|w| w.dead_letters(sink.clone()).shutdown_grace(GRACE));
    let called = timeout(b.patience(), sink.is_called.notified()).await;
    promise!(called.is_ok(), "the sink is called for job {id}"; "it was not");

    worker.stop(GRACE + b.patience()).await;
    let job = b.client().take_one().await;
    promise!(job.lease.id == id, "job {id} is given back when the worker stops"; "{job:?}");
}
