//! Decides when an idle run ends, and what the end of a run means for its steps and waits
//! (*leaves*). A run is idle if no leaf can make progress. A job *lingers* while it stays in memory
//! nevertheless. `mod.rs` defines the other terms.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    leaves::Cause,
    log::{Kept, is_retried},
    phase::{Goal, Leaf, Phase, Rank},
    state::{Halt, State},
    stop::awaits_given_up,
};
use crate::{
    context::{JobContext, Polled, after},
    job::{JobError, JobErrorKind, JobResult},
    sorted::set_of,
    step::{
        history::{Death, Id},
        shown,
    },
    wait::record::{On, Start},
    worker::Shared,
};

/// For how long a handler that awaits something else beside its waits may go without using a leaf.
pub(super) const LINGER: Duration = Duration::from_secs(5);
/// Replaces `LINGER` if it is uncertain that the handler awaits something else, and the job holds a
/// resource that its children need in order to start.
const SHORT_LINGER: Duration = Duration::from_millis(250);

/// For how long a job lingers that has begun a step and does not poll it, if it cannot stay in
/// memory until its wait ends.
const LONG_LINGER: Duration = Duration::from_secs(60);

/// What the steps of a run are doing. A step that has open leaves inside it counts as waiting.
pub(super) enum Steps {
    /// A value or a child is on its way to the backend.
    Storing,
    Running,
    /// The steps were woken, and the next poll of the handler shows whether it polls them.
    Unknown,
    /// No step is running except these, which the handler does not poll.
    Stalled(Vec<String>),
}

/// What a suspended job waits for.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    /// For how long the job is snoozed.
    pub(super) time: Duration,
    /// The waits that others may end, with the key of the messages for those that receive one.
    pub(super) waits: Vec<(String, Option<String>)>,
    /// Set if a step has failed beside the waits in this run: the delay until it is tried again,
    /// and its error.
    pub(super) step_retry: Option<(Duration, JobError)>,
    /// The error of a step that has failed in this run, and that the job shows while it waits.
    pub(super) step_error: Option<JobError>,
}

pub(super) enum Idle {
    /// The handler or the task is at work.
    No,
    /// The handler has to be polled to find out.
    Unknown,
    /// The handler may be at work until this time.
    Perhaps(Instant),
    /// The run is to end. Lists what the end cuts off.
    Yes(Vec<Loss>),
}

/// A shape of a handler for which the rule in `mod.rs` does not hold.
#[derive(Debug)]
pub(super) enum Loss {
    /// This step has begun, and is not polled.
    Step(String),
    /// Something that is not a leaf has not ended in time.
    OtherAwait,
    /// Waits in other tasks get their results in any order.
    Order,
}

impl State {
    pub(super) fn steps(&mut self) -> Steps {
        let outer = set_of(self.leaves.all().flat_map(|leaf| &leaf.within));
        let mut stalled = Vec::new();
        let mut unpolled = Vec::new();
        let mut is_running = false;

        for (name, leaf) in self.leaves.named() {
            match leaf.phase {
                Phase::Storing | Phase::Pushing if self.halt.is_none() || !leaf.goal.is_wait() => {
                    return Steps::Storing;
                }
                Phase::Running if outer.contains(name) => {}
                Phase::Running if leaf.is_inside() && !self.leaves.is_polled(leaf) => {
                    stalled.push(name.clone());
                }
                Phase::Running => is_running = true,
                Phase::GivenUp if !self.leaves.is_polled(leaf) => unpolled.push(name.clone()),
                _ if !leaf.is_inside() && !leaf.is_waiting() && self.halt.is_none() => {
                    return Steps::Storing;
                }
                _ => {}
            }
        }

        if is_running {
            self.activity.note();
            return Steps::Running;
        }

        unpolled.extend(stalled.iter().cloned());
        if self.leaves.probe(&unpolled) {
            return Steps::Unknown;
        }

        Steps::Stalled(stalled)
    }

    /// Returns the steps whose own code has begun.
    pub(super) fn running_steps(&self) -> impl Iterator<Item = &Leaf> {
        let is_outer = |name: &String| self.leaves.all().any(|leaf| leaf.within.contains(name));
        let steps = self
            .leaves
            .named()
            .filter(move |(name, leaf)| matches!(leaf.phase, Phase::Running) && !is_outer(name));
        steps.map(|(_, leaf)| leaf)
    }

    /// Returns whether the run waits for the handler to drop a leaf again.
    pub(super) fn awaits_drop(&self) -> bool {
        let is_awaited = |leaf: &Leaf| leaf.is_given_up() && self.leaves.is_polled(leaf);
        self.leaves.all().any(is_awaited)
    }

    pub(super) fn has_children(&self) -> bool {
        self.leaves
            .all()
            .any(|leaf| leaf.is_waiting() && matches!(leaf.goal, Goal::Child))
    }

    /// `others` is the number of things that the handler may await besides its leaves. The job may
    /// stay in memory for as long as it waits, if it `is_slotless` and its worker is not draining.
    pub(super) fn idle(&mut self, cx: &JobContext, others: usize, is_slotless: bool) -> Idle {
        let is_halted = self.halt.is_some() && !self.leaves.is_empty();
        let has_waits = self.leaves.all().any(Leaf::is_waiting);
        if !is_halted && !has_waits && !self.leaves.all().any(Leaf::is_given_up) {
            return Idle::No;
        }

        let stalled = match self.steps() {
            Steps::Storing | Steps::Running => return Idle::No,
            Steps::Unknown => return Idle::Unknown,
            Steps::Stalled(names) => names,
        };

        let given_up = self
            .leaves
            .named()
            .find(|(_, leaf)| leaf.is_given_up() && self.leaves.is_polled(leaf));
        if !is_halted && !has_waits && given_up.is_none() {
            return Idle::No;
        }

        // A set of futures, or the handle of a task, counts as another thing even if only leaves
        // are in it.
        let is_certain = self
            .leaves
            .all()
            .all(|leaf| leaf.polled == Polled::Directly);

        let mut attachments = cx.running().attachments.iter();
        let is_scarce = cx.envelope().group.is_some() || attachments.any(|one| one.is_scarce());
        let may_stay = !is_scarce && Shared::of(cx).is_some_and(|worker| !worker.is_draining());

        // An error is only stored once the handler has got it. Until then, the next run would
        // repeat its step.
        let has_failed = |leaf: &Leaf| matches!(leaf.phase, Phase::Ready(Err(_), Rank::Step(_)));
        let has_unpolled = !stalled.is_empty() || (may_stay && self.leaves.all().any(has_failed));

        let active_at = self.activity.last().unwrap_or_else(Instant::now);
        let until = match () {
            () if is_halted => active_at,
            () if given_up.is_some() && others > 0 => after(active_at, self.patience(cx)),
            () if !has_waits => active_at,
            () if has_unpolled && may_stay && is_slotless => Instant::now() + LONG_LINGER,
            () if has_unpolled => active_at + LONG_LINGER,
            () if others == 0 => active_at,
            () if is_scarce && self.has_children() && !is_certain => active_at + SHORT_LINGER,
            () => active_at + LINGER,
        };
        if Instant::now() < until {
            return Idle::Perhaps(until);
        }

        if let Some((name, _)) = given_up.filter(|_| !has_waits && !is_halted) {
            self.halt = Some(Halt::Failed(awaits_given_up(name)));
            return Idle::Yes(Vec::new());
        }

        for name in stalled.iter().filter(|_| !is_halted) {
            if let Some(leaf) = self.leaves.get(name) {
                self.log.note_cut_off(name, leaf);
            }
            self.leaves.set_phase(name, Phase::GivenUp);
        }

        let mut losses = Vec::from_iter(stalled.into_iter().map(Loss::Step));
        if losses.is_empty() && others > 0 && is_certain && !is_halted {
            losses.push(Loss::OtherAwait);
        }
        let waits = || self.leaves.all().filter(|leaf| leaf.is_waiting());
        if waits().count() > 1 && !waits().all(Leaf::is_inside) {
            losses.push(Loss::Order);
        }

        Idle::Yes(losses)
    }

    /// Decides about the errors that the handler holds beside its waits. Returns the time until
    /// their steps are tried again, and the error if that time is new.
    ///
    /// The handler may yet ignore these errors. So they spend none of the job's attempts, but their
    /// number has the same limit.
    fn hold_failures(&mut self, cx: &JobContext) -> Option<(Duration, Option<JobError>)> {
        let held = self.log.held_failures();
        let tries = cx.running().run_number().saturating_add(self.log.retries());
        let is_last = tries >= cx.max_attempts();
        let job = cx.id();
        let name = cx.name();

        let Some((step, error)) = held.iter().find(|(_, error)| is_retried(error, is_last)) else {
            for (step, error) in &held {
                tracing::warn!(
                    %job, name, step = shown(step), %error,
                    "step has failed for good beside a wait; the handler decides about the job when that has ended"
                );
            }

            self.log.end_holds();
            drop(held);
            self.log.show_kept_error();
            return None;
        };

        let delay = match error.kind() {
            JobErrorKind::RetryIn(delay) | JobErrorKind::Snooze(delay) => delay,
            _ => cx.plan().retry.delay_after(tries, job),
        };
        let (delay, is_new) = self.log.hold(&held, delay);
        if is_new {
            tracing::warn!(%job, name, step = shown(step), %error, ?delay, "step has failed beside a wait; retrying");
        }

        Some((delay, is_new.then(|| error.clone())))
    }

    /// Makes the job show an error that its handler keeps while it waits. Logs and returns the
    /// error if it is new in this run.
    fn show_kept_error(&mut self, cx: &JobContext) -> Option<JobError> {
        let (step, error, kept) = self.log.show_kept_error()?;
        let text = match kept {
            Kept::InJoin => {
                "step has failed, and the handler waits without returning the error; the step is not retried meanwhile"
            }
            Kept::UntilNextAttempt => "step has failed; retrying",
        };

        tracing::warn!(job = %cx.id(), name = cx.name(), step = shown(&step), %error, "{text}");
        Some(error)
    }

    /// Returns the answer of a run that is idle.
    pub(super) fn suspend(&mut self, cx: &JobContext) -> JobError {
        let now = Instant::now();
        match &self.halt {
            Some(Halt::Failed(error)) => return error.clone(),
            Some(Halt::For(time)) => return self.snooze(*time, Vec::new()),
            None => {}
        }

        let kept = self.show_kept_error(cx);
        let retry = self.hold_failures(cx);

        let mut time = retry.as_ref().map_or(Duration::MAX, |(delay, _)| *delay);
        let mut waits = Vec::new();
        for (name, leaf) in self.leaves.named() {
            let Phase::Waiting { deadline, snooze } = leaf.phase else {
                continue;
            };

            time = time
                .min(snooze)
                .min(deadline.map_or(snooze, |deadline| deadline - now));
            if let Some(start) = self
                .known
                .get(name)
                .filter(|known| known.may_have_waiter())
                .and_then(|known| known.start.as_ref())
            {
                waits.push((name.clone(), start.inbox().map(String::from)));
            }
        }

        self.cancel_losers(|_, _| true);
        // Otherwise their signals and messages would wake the job.
        self.to_leave.extend(self.leaves.dropped_waits().cloned());

        self.suspension = Some(Suspension {
            time,
            waits,
            step_error: retry.as_ref().and_then(|(_, error)| error.clone()).or(kept),
            step_retry: retry.and_then(|(delay, error)| Some((delay, error?))),
        });
        JobError::snooze(time)
    }

    /// Suspends the run for this time, and returns its answer. Replaces an earlier suspension,
    /// including its step retry.
    pub(super) fn snooze(
        &mut self,
        time: Duration,
        waits: Vec<(String, Option<String>)>,
    ) -> JobError {
        self.suspension = Some(Suspension {
            time,
            waits,
            ..Suspension::default()
        });
        JobError::snooze(time)
    }

    /// Schedules the cancellation of the children of dropped calls (*losers*). `is_meant` selects
    /// calls by the cause and the time of their drop.
    fn cancel_losers(&mut self, is_meant: impl Fn(Cause, Instant) -> bool) {
        self.to_cancel.extend(self.leaves.take_losers(is_meant));
    }

    /// Cancels the losers of a run that goes on, and returns when to do so again. A child is not
    /// cancelled at once, since a loop around a `select!` drops its call in each round. It is not
    /// cancelled after an error either, since the job may be retried.
    pub(super) fn cancel_old_losers(&mut self) -> Option<Instant> {
        if self.log.next().is_some() || self.halt.is_some() {
            return None;
        }
        self.cancel_losers(|cause, at| cause != Cause::Error && at.elapsed() >= LINGER);

        let left = self
            .leaves
            .losers()
            .filter(|(_, cause, _)| *cause != Cause::Error);
        left.map(|(.., at)| at + LINGER).min()
    }

    /// Notes the answer of a run that is not suspended, and returns the one that counts.
    pub(super) fn answer(&mut self, cx: &JobContext, answer: JobResult) -> JobResult {
        // Report the error as a halt, so that the history stays as it is.
        if let Some(error) = self.stop_if_ended_astray().filter(|_| answer.is_ok()) {
            self.halt = Some(Halt::Failed(error));
        }

        let error = match (answer, &self.halt) {
            // The handler may have taken the error of the store for that of its step.
            (Err(error), _) if matches!(error.kind(), JobErrorKind::Snooze(_)) => error,
            (_, Some(Halt::Failed(error))) => error.clone(),
            (Err(error), _) if error.kind() != JobErrorKind::Discard => error,
            (answer, _) => {
                let is_pending = |start: &Start| matches!(start.on, On::Child(_));
                let calls = self.known.iter().filter(|(_, known)| {
                    known.ending.is_none() && known.start.as_ref().is_some_and(is_pending)
                });
                self.to_cancel.extend(calls.map(|(name, _)| name.clone()));
                self.cancel_losers(|_, _| true);
                return answer;
            }
        };

        let dies = !is_retried(&error, cx.is_last_attempt());
        self.log.note_returned(&error, dies, self.leaves.last());
        self.cancel_losers(|cause, _| cause == Cause::Value);

        if dies {
            let calls = self.leaves.losers().map(|(name, ..)| Id::of(name));
            self.log.retry(calls);
            if let Some(death) = Death::of(cx, &error) {
                self.log.note_death(death);
            }
        }

        Err(error)
    }

    /// Returns the stored steps that this run has not asked for, although it has come to its end or
    /// only waits.
    pub(super) fn unused(&self) -> Vec<&str> {
        let is_unused = |name: &str| {
            let known = self.known.get(name)?;
            let is_signal = matches!(
                known.start,
                Some(Start {
                    on: On::Signal { .. },
                    ..
                })
            );
            Some(!self.leaves.is_seen(name) && !is_signal && known.place()?.within.is_none())
        };

        let names = self.known.keys().map(String::as_str);
        names
            .filter(|name| self.halt.is_none() && is_unused(name) == Some(true))
            .map(shown)
            .collect()
    }
}
