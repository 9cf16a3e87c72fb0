//! Decides when an idle run ends, and what the end of a run means for its steps and waits
//! (*leaves*). A run is idle if no leaf can make progress. A job *lingers* while it stays in memory
//! nevertheless. `mod.rs` defines the other terms.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use super::{
    leaves::Cause,
    log::{Kept, is_retried},
    phase::{Goal, Leaf, Phase, Rank},
    state::{Halt, State},
    stop::awaits_given_up,
};
use crate::{
    codec::without_reply,
    context::{JobContext, Polled, after},
    job::{JobError, JobErrorKind, JobResult},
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
    /// An other await has not ended in time.
    OtherAwait,
    /// Waits in other tasks get their results in any order.
    Order,
}

impl State {
    /// Returns what the steps are doing. It probes the steps that the handler may have stopped
    /// polling, so the caller has to poll the handler after `Steps::Unknown`.
    pub(super) fn steps(&mut self) -> Steps {
        let outer = BTreeSet::from_iter(self.leaves.all().flat_map(|leaf| &leaf.within));
        let mut stalled = Vec::new();
        let mut unpolled = Vec::new();
        let mut is_running = false;

        for (name, leaf) in self.leaves.named() {
            match leaf.phase {
                // After a halt, the task pushes no child, so the run must not wait for that.
                // Test: `a_lost_call_costs_no_attempt_and_no_second_child`.
                Phase::Storing | Phase::Pushing if self.halt.is_none() || !leaf.goal.is_wait() => {
                    return Steps::Storing;
                }
                // In `step(outer, || wait(a))`, the job only waits although `outer` is running.
                // Test: `a_step_keeps_the_winner_of_a_race_between_waits`.
                Phase::Running if outer.contains(name) => {}
                // A step in a stream makes no progress while the body of the loop waits:
                //
                //     while set.next() { cx.sleep(1h) }     // `set` contains two steps
                //
                // Test: `a_step_that_is_not_polled_keeps_its_job_in_memory_or_counts_as_given_up`.
                Phase::Running if leaf.is_inside() && !self.leaves.is_polled(leaf) => {
                    stalled.push(name.clone());
                }
                Phase::Running => is_running = true,
                // A later run of that loop has to notice when the handler comes back to the step
                // that was given up. The same test fails without this.
                Phase::GivenUp if !self.leaves.is_polled(leaf) => unpolled.push(name.clone()),
                // A leaf that is outside takes no turn, so it is at work unless it is waiting.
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

        // A set only polls the futures that were woken. So a step that was not polled lately may
        // just have had nothing to do, and only a probe tells.
        unpolled.extend(stalled.iter().cloned());
        if self.leaves.probe(&unpolled) {
            return Steps::Unknown;
        }

        Steps::Stalled(stalled)
    }

    /// Returns the steps whose code has begun, except those with open inner leaves.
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
        self.leaves
            .all()
            .any(|leaf| leaf.is_given_up() && self.leaves.is_polled(leaf))
    }

    pub(super) fn has_children(&self) -> bool {
        self.leaves
            .all()
            .any(|leaf| leaf.is_waiting() && matches!(leaf.goal, Goal::Child))
    }

    /// Decides whether the run is to end. The conductor only asks if no leaf can have a turn.
    ///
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

        // A set, or the handle of a task, counts among the `others` even if only leaves are in it.
        // So an other await is only certain if the handler polls all its leaves directly.
        let is_certain = self
            .leaves
            .all()
            .all(|leaf| leaf.polled == Polled::Directly);

        // A job is *scarce* if it holds something that other jobs may be waiting for, such as a
        // place in its group. It must not stay in memory without a limit.
        let is_scarce = cx.envelope().group.is_some() || cx.running().has_permit();
        let may_stay = !is_scarce && Shared::of(cx).is_some_and(|worker| !worker.is_draining());

        // An error is only stored once the handler has got it. Until then, the next run would
        // repeat its step, just as it would repeat a stalled one.
        // Test: `a_step_whose_error_is_taken_after_a_wait_is_not_repeated`.
        let has_untaken_error = self
            .leaves
            .all()
            .any(|leaf| matches!(leaf.phase, Phase::Ready(Err(_), Rank::Step(_))));
        let has_unpolled = !stalled.is_empty() || (may_stay && has_untaken_error);

        // The first arm that applies says until when the job lingers. `active_at` means not at all.
        let active_at = self.activity.last().unwrap_or_else(Instant::now);
        let until = match () {
            // No leaf will get a turn. Test: `a_halted_run_does_not_linger`.
            () if is_halted => active_at,
            // In `timeout(30s, step(a))`, the timer has yet to drop `a` again.
            // Test: `a_deploy_may_add_and_remove_steps_around_one_that_was_given_up`.
            () if given_up.is_some() && others > 0 => after(active_at, self.patience(cx)),
            // Nothing can drop the leaf that was given up, so the job fails below.
            () if !has_waits => active_at,
            // A suspension would cut a step off. The job stays for as long as it waits if that
            // costs no slot, and otherwise for a minute.
            // Test: `a_step_whose_error_is_taken_after_a_wait_is_not_repeated`.
            () if has_unpolled && may_stay && is_slotless => Instant::now() + LONG_LINGER,
            () if has_unpolled => active_at + LONG_LINGER,
            // The usual case: the handler awaits nothing but waits.
            () if others == 0 => active_at,
            // The other await is probably just a set of calls, whose children cannot start while
            // the job is here. Test: `a_parent_soon_makes_room_for_a_child_in_its_group`.
            () if is_scarce && self.has_children() && !is_certain => active_at + SHORT_LINGER,
            // In `timeout(2s, wait(a))`, the timer gets the time to end.
            // Test: `a_timeout_of_tokio_around_a_wait_has_the_same_result_in_each_run`.
            () => active_at + LINGER,
        };
        if Instant::now() < until {
            return Idle::Perhaps(until);
        }

        if let Some((name, _)) = given_up
            && !has_waits
            && !is_halted
        {
            self.halt = Some(Halt::Failed(awaits_given_up(name)));
            return Idle::Yes(Vec::new());
        }

        // The suspension drops the stalled steps halfway. They count as given up, so that the next
        // run does not silently repeat their effects.
        // Test: `a_step_that_is_not_polled_keeps_its_job_in_memory_or_counts_as_given_up`.
        if !is_halted {
            for name in &stalled {
                if let Some(leaf) = self.leaves.get(name) {
                    self.log.note_cut_off(name, leaf);
                }
                self.leaves.set_phase(name, Phase::GivenUp);
            }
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
    /// In `join!(step(send), wait(reply))`, the reply may never come unless `send` is tried again.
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

            // No step is left to retry, so the count of retries starts again.
            // Test: `each_step_that_fails_beside_a_wait_has_all_its_retries`.
            self.log.end_holds();

            // The log counts the clones of an error to see whether the handler still has it. So
            // these clones have to be dropped before it looks again.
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
            tracing::warn!(%job, name, step = shown(step), error = %without_reply(error.message()), ?delay, "step has failed beside a wait; retrying");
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

        tracing::warn!(job = %cx.id(), name = cx.name(), step = shown(&step), error = %without_reply(error.message()), "{text}");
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

        // The job is snoozed until the first deadline, or until the step retry.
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

        // No run will be there to cancel the losers later.
        // Test: `a_child_that_loses_a_race_is_cancelled_and_one_in_a_loop_goes_on`.
        self.cancel_losers(|_, _| true);

        // Otherwise the signals and messages for dropped waits would wake the job.
        // Test: `a_wait_that_has_lost_is_shown_as_dropped_and_its_signal_wakes_nothing`.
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

    /// Cancels the losers of a run that goes on, and returns when to do so again.
    pub(super) fn cancel_old_losers(&mut self) -> Option<Instant> {
        // While the run repeats an old drop, the name of the call may belong to a later child.
        // Test: `a_run_that_repeats_the_drop_of_a_call_keeps_its_later_child`.
        if self.log.next().is_some() || self.halt.is_some() {
            return None;
        }

        // A child is not cancelled at once, since `loop { select! { call(a), … } }` drops its call
        // in each round. Test: `a_child_that_loses_a_race_is_cancelled_and_one_in_a_loop_goes_on`.
        //
        // It is not cancelled after an error, as in `try_join!`, since the job may be retried.
        // Test: `a_child_that_an_error_has_dropped_is_kept_for_the_retry`.
        self.cancel_losers(|cause, at| cause != Cause::Error && at.elapsed() >= LINGER);

        let left = self
            .leaves
            .losers()
            .filter(|(_, cause, _)| *cause != Cause::Error);
        left.map(|(.., at)| at + LINGER).min()
    }

    /// Notes the answer of a run that is not suspended, and returns the one that counts.
    pub(super) fn answer(&mut self, cx: &JobContext, answer: JobResult) -> JobResult {
        // A run that has succeeded with a stray fails instead. The error is reported as a halt, so
        // that the history stays as it is, and a retry does not bring back what was given up.
        // Test: `the_retry_of_a_job_that_has_ended_astray_does_not_bring_back_a_step`.
        if answer.is_ok()
            && let Some(error) = self.stop_if_ended_astray()
        {
            self.halt = Some(Halt::Failed(error));
        }

        let error = match (answer, &self.halt) {
            (Err(error), _) if matches!(error.kind(), JobErrorKind::Snooze(_)) => error,
            // A halt overrules the handler, which may have taken an error of the store for that of
            // its step.
            (_, Some(Halt::Failed(error))) => error.clone(),
            (Err(error), _) if error.kind() != JobErrorKind::Discard => error,
            // The job ends, so nothing waits for its children any more.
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

        let is_final = self.log.final_error(&error, cx.is_last_attempt());
        let dies = is_final.is_some() || !is_retried(&error, cx.is_last_attempt());
        self.log.note_returned(&error, dies, self.leaves.last());
        let error = is_final.unwrap_or(error);

        // A call that has lost against a stored value loses again in the retry.
        // Test: `a_child_that_has_lost_is_cancelled_although_its_parent_fails`.
        self.cancel_losers(|cause, _| cause == Cause::Value);

        if dies {
            // The other losers go on, and may be dead too by the time that this job is retried.
            // Test: `a_retry_repeats_only_the_dead_children_in_any_order`.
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
