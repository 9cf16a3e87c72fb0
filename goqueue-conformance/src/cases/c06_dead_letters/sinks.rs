//! A dead letter sink of the worker, which may fail.

use std::sync::Arc;

use async_trait::async_trait;
use goqueue_core::{BoxError, DeadLetter, DeadLetters, dead_letter::DeadReason};
use parking_lot::Mutex;

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe},
};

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

pub(crate) async fn a_failing_sink_never_loses_the_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let enqueue = b.queue().enqueue(Probe::failing("job")).max_attempts(1);
    let id = enqueue
        .await
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id();

    let sink = Sink::failing(u32::MAX);
    let worker = b.worker(|w| w.dead_letters(sink.clone()));
    b.records.ended(1, b.patience()).await;

    b.client()
        .counts("the job as running while the sink fails", |s| {
            s.running == 1
        })
        .await;
    promise!(sink.letters().is_empty(), "the failing sink has no dead letter yet"; "{sink:?}");

    b.until("the sink is tried again and again", async || {
        sink.tries() >= 8
    })
    .await;

    sink.0.lock().failures_left = 0;
    let metrics = worker.reported(1, b.patience() * 3).await;
    let letters = sink.letters();
    promise!(
        letters.len() == 1 && letters[0].id == id && letters[0].reason == DeadReason::Exhausted,
        "the sink has the dead letter of job {id} before the worker reports the run";
        "{letters:?} {metrics:?}"
    );

    b.client().is_over(0).await;
    promise!(
        b.records.runs().len() == 1,
        "the job runs only once";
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

pub(crate) async fn shutdown_releases_a_job_whose_sink_fails(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let enqueue = b.queue().enqueue(Probe::failing("job")).max_attempts(1);
    let id = enqueue
        .await
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id();

    let sink = Sink::failing(u32::MAX);
    let worker = b.worker(|w| w.dead_letters(sink.clone()).shutdown_grace(b.lease() / 2));
    b.records.ended(1, b.patience()).await;
    b.until("a failing sink is retried", async || sink.tries() > 1)
        .await;

    worker.stop(b.lease() / 2 + b.patience()).await;
    let job = b.client().take_one().await;
    promise!(job.lease.id == id, "job {id} is given back when the worker stops"; "{job:?}");
}
