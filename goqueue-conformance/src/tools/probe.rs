//! `Probe`, a job whose payload scripts what its handler does.

use std::{sync::mpsc, time::Duration};

use goqueue_core::{Handler, Job, JobContext, JobError, JobResult};
use serde::{Deserialize, Serialize};

use super::{QUEUE, records::Records};

/// The job of the cases. Its payload says what each run does, and each run is recorded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) tag: String,
    /// What each run does. Further runs repeat the last act.
    pub(crate) acts: Vec<Act>,
}

/// What one run does. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Act {
    Succeed,
    Fail(String),
    FailFor {
        millis: u64,
        error: String,
    },
    Permanent(String),
    Snooze {
        millis: u64,
    },
    Discard(String),
    Panic(String),
    Work {
        millis: u64,
    },
    /// Works until it is cancelled, then fails.
    UntilCancelled,
    /// Works until it is cancelled, then succeeds.
    DoneWhenCancelled,
    /// Never returns and ignores cancellation.
    Endless,
    /// Performs the inner act, and returns when the case calls `Records::open_gate`.
    Gated(Box<Act>),
    /// Blocks its thread, then never returns.
    Block {
        millis: u64,
    },
    /// Reports progress this many times, one report every 10 ms, and returns the number as output.
    Report(u64),
    /// Prints that it is running, then never returns.
    Announce,
    /// Prints that it is running, then works.
    AnnounceAndWork {
        millis: u64,
    },
}

impl Probe {
    pub(crate) fn new(tag: impl Into<String>, acts: impl Into<Vec<Act>>) -> Self {
        Self {
            tag: tag.into(),
            acts: acts.into(),
        }
    }

    pub(crate) fn succeeding(tag: impl Into<String>) -> Self {
        Self::new(tag, [Act::Succeed])
    }

    pub(crate) fn failing(tag: impl Into<String>) -> Self {
        Self::new(tag, [Act::Fail("it never works".into())])
    }

    /// Creates a job that succeeds when the case opens the gate.
    pub(crate) fn gated(tag: impl Into<String>) -> Self {
        Self::new(tag, [Act::Gated(Act::Succeed.into())])
    }

    pub(crate) fn working(tag: impl Into<String>, time: Duration) -> Self {
        Self::new(tag, [Act::work(time)])
    }
}

impl Act {
    pub(crate) fn work(time: Duration) -> Self {
        Self::Work {
            millis: millis(time),
        }
    }

    pub(crate) fn snooze(time: Duration) -> Self {
        Self::Snooze {
            millis: millis(time),
        }
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis()
        .try_into()
        .expect("the times of a case are short")
}

impl Job for Probe {
    const NAME: &'static str = "conformance.probe";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Probe {
    async fn handle(self, cx: JobContext) -> JobResult {
        let run = cx.state::<Records>()?.start(&self.tag, &cx);
        let act = self
            .acts
            .get(run.nth())
            .or(self.acts.last())
            .cloned()
            .unwrap_or(Act::Succeed);

        let answer = perform(act, &self.tag, &cx).await;
        run.end(cx.is_cancelled());
        answer
    }
}

async fn perform(act: Act, tag: &str, cx: &JobContext) -> JobResult {
    match act {
        Act::Succeed => Ok(()),
        Act::Fail(error) => Err(error.into()),
        Act::FailFor { millis, error } => {
            Err(JobError::retry_in(Duration::from_millis(millis), error))
        }
        Act::Permanent(error) => Err(JobError::permanent(error)),
        Act::Snooze { millis } => Err(JobError::snooze(Duration::from_millis(millis))),
        Act::Discard(reason) => Err(JobError::discard(reason)),
        Act::Panic(text) => panic!("{text}"),
        Act::Work { millis } => {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            Ok(())
        }
        Act::UntilCancelled => {
            cx.cancelled().await;
            Err("cancelled".into())
        }
        Act::DoneWhenCancelled => {
            cx.cancelled().await;
            Ok(())
        }
        Act::Endless => std::future::pending().await,
        Act::Block { millis } => {
            block(Duration::from_millis(millis));
            std::future::pending().await
        }
        Act::Gated(act) => {
            let answer = Box::pin(perform(*act, tag, cx)).await;
            cx.state::<Records>()?.gate().await;
            answer
        }
        Act::Report(times) => {
            for n in 1..=times {
                cx.progress(n, times, format!("step {n}"));
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            cx.output(&times)
        }
        Act::Announce => {
            crate::process::say(&format!("running {tag} {}", cx.attempt()));
            std::future::pending().await
        }
        Act::AnnounceAndWork { millis } => {
            crate::process::say(&format!("running {tag} {}", cx.attempt()));
            tokio::time::sleep(Duration::from_millis(millis)).await;
            Ok(())
        }
    }
}

/// Blocks the thread, as a CPU-bound handler does.
fn block(time: Duration) {
    let (_sender, receiver) = mpsc::channel::<()>();
    let _ = receiver.recv_timeout(time);
}
