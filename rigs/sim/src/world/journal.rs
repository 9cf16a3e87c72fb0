//! The first part of a handler: `stored_now`, `step_with` and `restart_with`.

use std::future::ready;

use goqueue::{JobContext, JobError, JobId, JobResult, RetryPolicy};
use serde::{Deserialize, Serialize};

use super::{Process, SCRIPTED, handlers::Plain, waits::Turn};
use crate::{
    history::{Event, Key, Time},
    program::Span,
};

/// What a handler does before its other steps. It does all of that again after each restart, with
/// the same names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JournalSpec {
    pub(crate) stores_time: bool,
    pub(crate) step: Option<StepSpec>,
    pub(crate) restarts: u8,
}

/// A step with attempts of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StepSpec {
    /// Its attempts, less one.
    pub(crate) retries: u32,
    pub(crate) pause: Span,
    /// How often its code fails before it succeeds.
    pub(crate) failures: usize,
    /// Whether the handler runs another step after the last failure.
    pub(crate) undoes: bool,
    /// Whether the handler then returns the error, instead of going on.
    pub(crate) returns_error: bool,
}

/// What a run has seen whose payload counts this many restarts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct JournalEvent {
    pub(crate) id: JobId,
    pub(crate) restarts: u8,
    pub(crate) seen: Seen,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Seen {
    Began,
    StoredNow(Time),
    /// The code of the step has run.
    Attempt,
    /// The value or the error of the step. Each has the time of its attempt.
    Returned(Result<Time, Time>),
    /// The code of the step that follows the failure has run.
    Undone,
    Restarting,
}

/// Precedes the time of the attempt in the error of the step.
const FAILED_AT: &str = "step failed at ";

impl Process {
    pub(super) async fn use_journal(&self, job: Key, restarts: u8, cx: &JobContext) -> JobResult {
        let Some(spec) = self.world.spec(job).journal else {
            return Ok(());
        };
        let mut turn = Turn(self, Some(job));
        let id = cx.id();
        let event = |seen| Event::Journal(JournalEvent { id, restarts, seen });
        let note = |seen| self.note(event(seen)).unwrap_or_default();
        note(Seen::Began);
        if spec.stores_time {
            let now = cx.stored_now("now").await?;
            let since_start = now.duration_since(self.world.began.1);
            note(Seen::StoredNow(since_start.unwrap_or_default()));
        }
        if let Some(step) = spec.step {
            let attempt = || {
                let earlier = self.count(&event(Seen::Attempt));
                let time = note(Seen::Attempt);
                ready(match earlier < step.failures {
                    true => Err(format!("{SCRIPTED}: {FAILED_AT}{}", time.as_nanos())),
                    false => Ok(time),
                })
            };
            let builder = cx.step_with("try").attempts(step.retries + 1);
            let builder = builder.retry(RetryPolicy::constant(step.pause.0));
            match builder.run(attempt).await {
                Ok(time) => drop(note(Seen::Returned(Ok(time)))),
                Err(error) => {
                    let Some(time) = time_of_failure(&error) else {
                        return Err(error);
                    };
                    note(Seen::Returned(Err(time)));
                    if step.undoes {
                        let undo = async || Ok::<_, JobError>(note(Seen::Undone));
                        cx.step("undo", undo).await?;
                    }
                    if step.returns_error {
                        return Err(error);
                    }
                }
            }
        }
        if restarts < spec.restarts {
            note(Seen::Restarting);
            let mut next: Plain = self.world.task(job);
            next.restarts = restarts + 1;
            return cx.restart_with(next);
        }
        turn.1 = None;
        Ok(())
    }

    fn count(&self, event: &Event) -> usize {
        let known = self.world.known.lock();
        let lines = known.lines.iter();
        lines.filter(|line| line.event == *event).count()
    }
}

/// Returns `None` for an error that is not from the code of the step, such as that of the state
/// store.
fn time_of_failure(error: &JobError) -> Option<Time> {
    let (_, nanos) = error.message().rsplit_once(FAILED_AT)?;
    nanos.parse().ok().map(Time::from_nanos)
}
