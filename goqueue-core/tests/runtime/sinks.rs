//! Custom sinks for dead letters.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    future::pending,
    sync::{Arc, Mutex},
};

use goqueue_core::{
    BoxError, DeadLetter, Handler, Job, JobContext, JobError, JobResult, Queue, QueueName, Worker,
    dead_letter::{DeadReason, sink_fn},
    driver::JobState,
};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};

use crate::rig::{Rig, pass};

#[derive(Serialize, Deserialize)]
struct Hopeless {
    row: u32,
}

impl Job for Hopeless {
    const NAME: &'static str = "hopeless";
}

impl Handler for Hopeless {
    async fn handle(self, _cx: JobContext) -> JobResult {
        Err(JobError::permanent(format!("row {} is bad", self.row)))
    }
}

/// The dead letters passed to the function.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<DeadLetter>>>);

impl Calls {
    fn note(&self, letter: DeadLetter) -> usize {
        let mut calls = self.0.lock().unwrap();
        calls.push(letter);
        calls.len()
    }
}

#[tokio::test(start_paused = true)]
async fn a_function_keeps_letters_and_is_called_again_after_a_failure() {
    let queue = Queue::new(MemoryDriver::new());
    let id = queue.enqueue(Hopeless { row: 7 }).await.unwrap().id();
    let name = QueueName::new("default").unwrap();
    let calls = Calls::default();
    let seen = calls.clone();
    let running = queue.clone();
    let sink = sink_fn(move |letter: DeadLetter| {
        let (calls, queue) = (calls.clone(), running.clone());
        async move {
            let stats = queue.inspect()?.stats(&letter.queue).await?;
            assert_eq!(
                (stats.running, stats.dead),
                (1, 0),
                "held until the sink has stored it"
            );
            match calls.note(letter) {
                1 => Err("connection refused".into()),
                2 => panic!("sink panicked"),
                _ => Ok(()),
            }
        }
    });
    assert!(format!("{sink:?}").starts_with("SinkFn("));
    let builder = Worker::builder(&queue).only_registered();
    let worker = builder.register::<Hopeless>().dead_letters(sink);
    let report = worker.build().unwrap().drain().await.unwrap();
    assert_eq!(report.finished, 1);

    let calls = seen.0.lock().unwrap().clone();
    assert_eq!(calls.len(), 3);
    let letter = &calls[2];
    assert_eq!((letter.id, letter.reason), (id, DeadReason::Permanent));
    assert_eq!(letter.error, "row 7 is bad");
    assert_eq!(letter.name.as_deref(), Some("hopeless"));
    let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
    assert_eq!((stats.running, stats.dead), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_backend_keeps_a_letter_if_the_sink_is_down_or_hangs() {
    for (hangs, tries) in [(false, 3), (true, 1)] {
        let rig = Rig::new();
        rig.queue.enqueue(Hopeless { row: 7 }).await.unwrap();
        let calls = Calls::default();
        let seen = calls.clone();
        let sink = sink_fn(move |letter: DeadLetter| {
            calls.note(letter);
            async move {
                if hangs {
                    pending::<()>().await;
                }
                Err("connection refused".into())
            }
        });

        let worker = rig.build(|worker| worker.register::<Hopeless>().dead_letters(sink));
        worker.drain().await.unwrap();
        let name = QueueName::new("default").unwrap();
        let stats = rig.queue.inspect().unwrap().stats(&name).await.unwrap();
        assert_eq!((seen.0.lock().unwrap().len(), stats.dead), (tries, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn an_abort_releases_a_job_whose_sink_hangs() {
    let rig = Rig::new();
    let id = rig.queue.enqueue(Hopeless { row: 7 }).await.unwrap().id();
    let sink = sink_fn(|_: DeadLetter| pending::<Result<(), BoxError>>());
    let worker = rig.start(|w| w.register::<Hopeless>().dead_letters(sink));
    pass(1).await;
    worker.shutdown();
    pass(1).await;
    assert_eq!(worker.stats().in_flight, 1);

    worker.abort();
    let report = worker.ended().await;
    assert_eq!((report.released, report.finished), (1, 0));
    let job = rig.queue.job("default", id).info().await.unwrap().unwrap();
    assert_eq!((job.state, job.attempts), (JobState::Ready, 0));
}
