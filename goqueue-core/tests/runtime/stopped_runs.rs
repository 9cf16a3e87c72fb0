//! An operator stops a run, and its job is retried.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    BoxError, Handler, Job, JobContext, JobRef, JobResult, JobStatus, Queue, RetryPolicy,
    StopReason, Worker, WorkerBuilder,
    dead_letter::{DeadLetter, DeadLetters},
    driver::{RecordKey, Selection},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::rig::pass;

const STOPPED: &str = "the run was stopped by an operator";

/// What the handlers and the sink have seen.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<String>>>);

impl Seen {
    fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

#[async_trait]
impl DeadLetters for Seen {
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError> {
        pass(1).await;
        self.0.lock().push(letter.error);
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
enum Call {
    Hang,
    HangInStep,
    FailWhenTold,
    SucceedWhenTold,
}

impl Job for Call {
    const NAME: &'static str = "call";
}

impl Handler for Call {
    async fn handle(self, cx: JobContext) -> JobResult {
        let seen = cx.state::<Seen>()?;
        let note = |text: String| seen.0.lock().push(text);
        note(format!("attempt {}", cx.attempt()));
        match self {
            Self::Hang => std::future::pending().await,
            Self::HangInStep => {
                cx.step("first", || async {
                    note("first step".into());
                    JobResult::Ok(())
                })
                .await?;
                cx.step("second", std::future::pending::<JobResult>).await
            }
            Self::FailWhenTold => {
                assert_eq!(cx.stopping().await, StopReason::Stopped);
                note("told".into());
                Err("interrupted".into())
            }
            Self::SucceedWhenTold => {
                cx.cancelled().await;
                Ok(())
            }
        }
    }
}

fn start(set: impl FnOnce(WorkerBuilder) -> WorkerBuilder) -> (Queue, Seen) {
    let queue = Queue::new(MemoryDriver::new());
    let seen = Seen::default();
    let worker = Worker::builder(&queue).only_registered().register::<Call>();
    let worker = worker
        .state(seen.clone())
        .retry(RetryPolicy::constant(Duration::ZERO));
    tokio::spawn(set(worker).build().unwrap().run());
    (queue, seen)
}

async fn running(queue: &Queue, call: Call, attempts: u32) -> JobRef {
    let job = queue
        .enqueue(call)
        .max_attempts(attempts)
        .tracked(Duration::from_secs(3_600));
    let job = queue.job("default", job.await.unwrap().id());
    pass(5).await;
    job
}

#[tokio::test(start_paused = true)]
async fn a_stopped_run_is_a_failed_attempt_and_its_retry_goes_on() {
    for (call, expected) in [
        (Call::Hang, &["attempt 1", "attempt 2"][..]),
        (Call::FailWhenTold, &["attempt 1", "told", "attempt 2"]),
        (Call::HangInStep, &["attempt 1", "first step", "attempt 2"]),
    ] {
        let (queue, seen) = start(|worker| worker);
        let job = running(&queue, call, 5).await;
        assert!(job.stop_run().await.unwrap());
        pass(3).await;
        assert_eq!(seen.all(), expected);
        // The worker reads the request again when the list changes.
        queue.cancel_named("default", "other").await.unwrap();
        pass(30).await;
        assert_eq!(seen.all(), expected);
        let errors = job.details().await.unwrap().errors;
        assert_eq!(
            Vec::from_iter(errors.iter().map(|one| &*one.error)),
            [STOPPED]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_still_succeeds_ends_its_job() {
    let (queue, _) = start(|worker| worker);
    let job = running(&queue, Call::SucceedWhenTold, 5).await;
    job.stop_run().await.unwrap();
    pass(3).await;
    assert_eq!(job.status().await.unwrap(), JobStatus::Done);
    assert!(!job.stop_run().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn the_last_attempt_becomes_a_dead_letter_that_can_run_again_at_once() {
    let (queue, seen) = start(|worker| worker);
    let job = running(&queue, Call::Hang, 1).await;
    job.stop_run().await.unwrap();
    pass(3).await;
    assert!(
        matches!(job.status().await.unwrap(), JobStatus::Dead { error, .. } if error == STOPPED)
    );
    let name = goqueue_core::QueueName::new("default").unwrap();
    queue
        .inspect()
        .unwrap()
        .requeue_dead(&name, Selection::All)
        .await
        .unwrap();
    pass(1).await;
    queue.cancel_named("default", "other").await.unwrap();
    pass(30).await;
    assert_eq!(seen.all(), ["attempt 1", "attempt 1"]);
    assert!(matches!(job.status().await.unwrap(), JobStatus::Running(_)));
}

#[tokio::test(start_paused = true)]
async fn the_dead_letter_of_a_stopped_run_reaches_a_slow_sink() {
    let sink = Seen::default();
    let (queue, seen) = start(|worker| worker.dead_letters(sink.clone()));
    running(&queue, Call::Hang, 1)
        .await
        .stop_run()
        .await
        .unwrap();
    pass(5).await;
    assert_eq!(sink.all(), [STOPPED]);
    assert_eq!(seen.all(), ["attempt 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_selection_stops_only_its_running_jobs_and_leaves_no_record() {
    let (queue, seen) = start(|worker| worker);
    running(&queue, Call::Hang, 5).await;
    pass(600).await;
    running(&queue, Call::FailWhenTold, 5).await;
    queue
        .enqueue(Call::Hang)
        .delay(Duration::from_secs(86_400))
        .await
        .unwrap();
    pass(20).await;
    let old = queue.jobs().running_for(Duration::from_secs(300));
    assert_eq!(old.stop_runs().await.unwrap(), 1);
    pass(1_500).await;
    assert_eq!(seen.all(), ["attempt 1", "attempt 1", "attempt 2"]);
    let list = vec![RecordKey::new("cancelled", "default")];
    assert_eq!(
        queue.state_store().unwrap().read(list).await.unwrap(),
        [None]
    );
}

#[tokio::test(start_paused = true)]
async fn a_full_list_refuses_further_runs_but_no_cancellation() {
    let (queue, _) = start(|worker| worker.concurrency(1_100));
    queue
        .enqueue_all((0..1_000).map(|_| Call::Hang))
        .await
        .unwrap();
    let last = running(&queue, Call::Hang, 5).await;
    let refusal = queue.jobs().stop_runs().await.unwrap_err().to_string();
    assert!(refusal.contains("up to 1000 runs"), "{refusal}");
    last.cancel().await.unwrap();
    pass(61).await;
    assert_eq!(last.status().await.unwrap(), JobStatus::Cancelled);
    assert_eq!(queue.jobs().stop_runs().await.unwrap(), 1_000);
}
