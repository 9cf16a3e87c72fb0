//! Steps: parts of a handler that a retry skips.
//!
//! [`JobContext::step`](crate::JobContext::step) runs a closure and stores its value. When the job
//! runs again, the step returns that value without running the closure.
//!
//! ```
//! # use goqueue_core::{JobContext, JobResult};
//! # async fn book_seat() -> std::io::Result<u64> { Ok(7) }
//! # async fn send_ticket(seat: u64) -> std::io::Result<()> { Ok(()) }
//! async fn handle(cx: JobContext) -> JobResult {
//!     let seat = cx.step("book", || book_seat()).await?;
//!     // If this fails, the retry does not book a second seat.
//!     cx.step("ticket", || send_ticket(seat)).await?;
//!     Ok(())
//! }
//! ```
//!
//! A step runs again if its worker is killed before the value is stored, so keep it idempotent. The
//! value may have up to `state::MAX_OUTPUT` bytes as JSON.
//!
//! Guides: `docs/src/waits.md` and `docs/src/steps-in-production.md`.
//!
//! # Errors of steps
//!
//! | a step fails, and the handler | what follows |
//! | --- | --- |
//! | returns the error, or another one that contains its text | The job is retried, and the step runs again. |
//! | catches it, and then waits | Later runs get the same error without running the step, so they take the same branch. |
//! | catches it, goes on with other steps, and its worker stops or is lost | Likewise. |
//! | catches it, and returns any error before it has waited | The job is retried, and **the step runs again**. To keep to the branch, use [`step_with`](crate::JobContext::step_with). |
//! | still holds the error in a `join!` with a pending wait | The job shows the error and goes on waiting. The step is retried on the job's schedule and as often as the job would be, but spends none of its attempts. If the wait ends first, the handler gets the error. Its next step ends the retries if a signal, a message or the result of a child has come, or if the error is dropped, and otherwise waits for them. |
//! | still holds the error when it begins a wait, as in a `join_all` of blocks that each have a step and a wait | The failure is final. The job shows the error and logs a warning, and goes on waiting. To fail at once, use `try_join_all`. To retry the step, use [`step_with`](crate::JobContext::step_with). |
//!
//! A signal or a child does not shorten the delay of a retry of the job. A retry does not reverse
//! the steps that followed a failure.
//!
//! # Steps that are given up
//!
//! A handler gives up a step by dropping its future, for example in a `select!` or after a
//! `tokio::time::timeout`.
//!
//! | afterwards, the handler | what follows |
//! | --- | --- |
//! | waits, or goes on with other steps | The step does not run again. In later runs it stays pending until the handler drops it once more. If the handler awaits it instead, the job becomes a dead letter. |
//! | completes another step, and then returns the error of a step | Likewise. |
//! | returns any other error before it has waited | The job is retried, and **the step runs again**. |
//! | has done none of that when its worker stops or is lost | The next run keeps the step pending for at least as long as the earlier one did. If the handler has not dropped it by then, it runs again. |
//!
//! While a run waits for such a timeout again, the steps that came after it have to wait too. If
//! that makes a `tokio::time::timeout` around one of them elapse, the job becomes a dead letter.
//! Later runs do not wait for the timeout of [`step_with`](crate::JobContext::step_with), so prefer
//! that one.
//!
//! A step that the handler drops because it was [told to stop](crate::JobContext::stopping) is not
//! given up. Once [`cancelled`](crate::JobContext::cancelled) has resolved, further steps only run
//! if the job was really cancelled.
//!
//! # Stored steps
//!
//! The steps of a job stay in the state store while it waits or is a dead letter. If the job
//! vanishes unnoticed, workers delete them after about a month. Without a worker, they expire after
//! 400 days. A job logs a warning about a stored step that it has not used.

// This folder has the records of steps. The code that runs steps is in `journal/`, and the limit on
// their values is `MAX_OUTPUT` in `codec/value.rs`.
//
// - `history.rs`: the record of the events that a later run has to repeat.
// - `index.rs`: the list of a job's steps, by which workers renew and delete them.
// - `strays.rs`: finds the steps that no index renews.

pub(crate) mod history;
pub(crate) mod index;
mod strays;

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    driver::RecordKey,
    job::JobId,
    store::{Labels, OnMove, Owner, RecordKind},
    worker::{Mode, Shared, hooks::Background},
};

/// The maximum number of steps of a job.
pub const MAX_STEPS: usize = 1_000;
/// The maximum length of the name of a step, in bytes.
pub const MAX_STEP_NAME: usize = 128;

/// How long a step is kept if no worker renews or deletes it. Longer than any delay.
pub(crate) const KEEP: Duration = Duration::from_secs(400 * 24 * 3600);

/// When a worker first reviews the steps of waiting jobs, and the time between two reviews.
pub(crate) const FIRST_REVIEW: Duration = Duration::from_secs(3);
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(600);

/// The result of a step, the start or the ending of a wait, or the history of a job.
pub(crate) const STEP: RecordKind = RecordKind {
    name: "step",
    owner: Owner::ResumableJob,
    on_move: OnMove::Copied,
    labels: Labels::IN_VALUE,
};

pub(crate) fn key(job: JobId, name: &str) -> RecordKey {
    STEP.key(format!("{job}/{name}"))
}

/// Begins the names of the steps of a job that has started afresh. No handler can choose such a
/// name.
const RESTARTED: char = '\u{80}';

/// Returns the name under which a job stores a step after this many restarts. So the job never
/// reads a step from before a restart.
pub(crate) fn stored_name(restarts: u32, name: &str) -> String {
    match restarts {
        0 => name.into(),
        _ => format!("{RESTARTED}{restarts:x}/{name}"),
    }
}

/// Reverses [`stored_name`].
pub(crate) fn shown(name: &str) -> &str {
    let rest = name.strip_prefix(RESTARTED);
    let parts = rest.and_then(|rest| rest.split_once('/'));
    parts.map_or(name, |(_, own)| own)
}

/// Returns the number of restarts in a [stored name](stored_name).
pub(crate) fn restarts_in(name: &str) -> u32 {
    let count = || u32::from_str_radix(name.strip_prefix(RESTARTED)?.split_once('/')?.0, 16).ok();
    count().unwrap_or(0)
}

/// Returns whether a handler may give a step this name.
pub(crate) fn is_name(name: &str) -> bool {
    (1..=MAX_STEP_NAME).contains(&name.len()) && !name.chars().any(char::is_control)
}

/// Where a step is among those of its job. A step that was stored without it has the default.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Place {
    /// Steps that began later have a higher number.
    pub(crate) number: u32,
    /// The highest number when the step was stored. A run that skips the step, and those inside it,
    /// continues from here.
    pub(crate) last: u32,
    /// The step whose code has begun this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) within: Option<String>,
}

/// Renews the steps of jobs that wait for long, and deletes those of jobs that were removed.
pub(crate) struct StepKeeper;

impl Background for StepKeeper {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let review = async {
                sleep(FIRST_REVIEW).await;
                loop {
                    tokio::join!(shared.queue.review_steps(), shared.rest(REVIEW_INTERVAL));
                }
            };
            shared.until_settled(review).await;
        })
    }

    fn after_empty_drain<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, ()> {
        Box::pin(shared.queue.review_steps())
    }
}
