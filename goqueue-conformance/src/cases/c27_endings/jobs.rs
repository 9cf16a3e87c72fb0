//! Jobs that are tied to every feature, and the workers that run them.

use std::time::Duration;

use goqueue_core::{
    Handler, Job, JobContext, JobError, JobId, JobOutcome, JobResult, Queue, RetryPolicy,
    queue::Enqueue,
    wait::{ChildError, StepKind},
};
use serde::{Deserialize, Serialize};

use crate::tools::{
    FAR, QUEUE, TestWorker,
    parts::{Notes, OTHER_QUEUES, Part, Parts},
};

/// The queue of parents, children and callbacks, which always has a worker with free slots.
pub(super) const OTHER: &str = OTHER_QUEUES[0];
/// Every payload, step, output and error has this text.
pub(super) const SECRET: &str = "s3cret";

/// The job that is ended. It has a step, and waits for a child and for the signal to die. Its key
/// is unique in a case.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Subject<const IS_NAMED: bool>(pub(super) String);

impl<const IS_NAMED: bool> Job for Subject<IS_NAMED> {
    const NAME: &'static str = if IS_NAMED {
        "conformance.named"
    } else {
        "conformance.subject"
    };
    const QUEUE: &'static str = QUEUE;
}

impl<const IS_NAMED: bool> Handler for Subject<IS_NAMED> {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Notes>()?.add(format!("{}={}", self.0, cx.id()));
        cx.step("first", || async { Ok::<_, JobError>(SECRET.to_owned()) })
            .await?;

        let child = cx
            .queue_handle()
            .enqueue(Relative::Child(SECRET.into()))
            .tracked(FAR);
        let die = async {
            cx.wait_for::<()>(&self.0, FAR).await?;
            cx.step("die", || async {
                JobResult::Err(JobError::permanent(SECRET))
            })
            .await
        };

        tokio::try_join!(cx.call::<()>("child", child), die).map(drop)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Relative {
    /// Calls a subject, and notes how the subject has ended.
    Parent {
        key: String,
        is_named: bool,
        has_key: bool,
    },
    /// Waits for a signal that never comes. Unlike a sleeping job, such a job is delivered to a
    /// worker again on every backend.
    Child(String),
    /// Outputs its text.
    Echo(String),
    /// Calls an echo, fails once, and outputs the result.
    Caller(String),
    /// Fails, and is retried much later.
    Failing(String),
}

impl Job for Relative {
    const NAME: &'static str = "conformance.relative";
    const QUEUE: &'static str = OTHER;
}

impl Handler for Relative {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::Parent {
                key,
                is_named,
                has_key,
            } => {
                let child = subject(cx.queue_handle(), &key, is_named, has_key);
                let end = cx.call::<()>("subject", child).await;
                let end = end
                    .err()
                    .and_then(|error| Some(error.downcast_ref::<ChildError>()?.end.to_string()));
                cx.state::<Notes>()?
                    .add(format!("{key}: {}", end.unwrap_or_default()));
                Ok(())
            }
            Self::Child(_) => cx.wait_for::<()>("never", FAR).await.map(drop),
            Self::Echo(text) => cx.output(&text),
            Self::Caller(text) => {
                let echo = cx.queue_handle().enqueue(Self::Echo(text)).tracked(FAR);
                let text: String = cx.call("echo", echo).await?;

                let notes = cx.state::<Notes>()?;
                let failed = format!("failed {}", cx.id());
                notes.add(&failed);
                match notes.count(&failed) {
                    1 => Err(text.into()),
                    _ => cx.output(&text),
                }
            }
            Self::Failing(text) => Err(text.into()),
        }
    }
}

pub(super) fn subject(queue: &Queue, key: &str, is_named: bool, has_key: bool) -> Enqueue {
    let job = if is_named {
        queue.enqueue(Subject::<true>(key.into()))
    } else {
        queue.enqueue(Subject::<false>(key.into()))
    };

    if has_key {
        job.tracked(FAR).unique_key(key)
    } else {
        job.tracked(FAR)
    }
}

pub(super) fn worker(p: &Parts<'_>, name: &str, slots: usize) -> TestWorker {
    TestWorker::start(&p.queue, &p.b.records, p.b.timing, |worker| {
        let worker = worker
            .register::<Subject<true>>()
            .register::<Subject<false>>();
        let worker = worker
            .register::<Relative>()
            .register::<Part>()
            .state(p.notes.clone());

        let retry = RetryPolicy::constant(Duration::from_millis(10));
        worker.queue(name, 1).concurrency(slots).retry(retry)
    })
}

/// Waits until the subject with this key is suspended. Returns the ids of the subject and its
/// child.
pub(super) async fn until_waiting(p: &Parts<'_>, worker: &TestWorker, key: &str) -> (JobId, JobId) {
    let mut found = None;
    p.b.until("the job waits for its child", async || {
        let notes = p.notes.all();
        let id = notes
            .iter()
            .find_map(|note| note.strip_prefix(key)?.strip_prefix('=')?.parse().ok());

        let mut runs = worker.metrics().into_iter();
        let Some(id) = id.filter(|id| {
            runs.any(|run| run.id == *id && matches!(run.outcome, JobOutcome::Snoozed(_)))
        }) else {
            return false;
        };

        let steps = p.queue.steps(id).await.expect("the steps can be read");
        found = steps.iter().find_map(|step| match step.kind {
            StepKind::Call { id: child, .. } => Some((id, child)),
            _ => None,
        });
        found.is_some()
    })
    .await;

    found.expect("it was found")
}
