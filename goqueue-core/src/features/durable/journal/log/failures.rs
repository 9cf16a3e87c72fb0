//! The errors that a handler has got from its leaves, and whether a later run gets them again.
//!
//! A failure is *final* if later runs get it again. It is *held* while the handler keeps the error
//! beside a wait and the step waits for its retry. `../mod.rs` defines the other terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{Entry, Log, Standing};
use crate::{
    context::after,
    job::{JobError, JobErrorKind},
    journal::phase::Leaf,
    step::{
        MAX_STEPS, Place,
        history::{Death, Event, Id, StepRetry},
        shown,
    },
    wait::{ChildEnd, ChildError, failure::failure_name},
};

/// The most bytes of an error that the history has.
const MAX_SHOWN: usize = 1024;

/// What is tried again, and when.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// How often each step has failed in this run. The next failure's record is named after that
    /// number.
    failures: BTreeMap<String, u32>,
    /// The calls whose dead children are to be retried. They are added when the job dies, and
    /// removed when that is done.
    pub(super) dead_children: BTreeSet<Id>,
    /// The leaves that had failed or were dropped in an earlier run, and get another try in this
    /// one.
    pub(super) tried_again: BTreeSet<Id>,
    /// The steps and calls that have begun after a failure, while no other one ran.
    begun_alone: BTreeSet<Id>,
    /// When the retry of the whole job is due, by the clock of the store.
    pub(super) not_before: Option<u64>,
    /// The retry of the steps that have failed beside a wait, as it is stored.
    pub(super) of_steps: Option<StepRetry>,
    /// When that retry is due, by the clock of this process.
    pub(super) due_at: Option<Instant>,
    /// How many such retries there have been.
    pub(super) count: u32,
    /// The error that the handler keeps although its step is not retried, while the job is
    /// suspended.
    pub(super) kept_error: Option<String>,
    /// Set while the answer of the handler is one that makes the job a dead letter.
    pub(super) death: Option<Death>,
}

/// An error that the handler has got.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: JobError,
    pub(super) place: Place,
    /// The name of its record, until that is written. A child's failure is in its ending.
    pub(super) unwritten: Option<String>,
    /// Whether the step has used up its own attempts.
    is_spent: bool,
    /// Whether the failure is new in this run.
    is_new: bool,
    /// Why the handler may keep the error through a wait without having looked at it.
    kept: Option<Kept>,
    /// The first step or call that has begun after the failure, and has succeeded.
    followed_by: Option<String>,
}

/// Why a job shows the error of a step while it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::features::durable::journal) enum Kept {
    /// The step has failed beside other leaves, so a `join!` may keep the error until those have
    /// ended.
    InJoin,
    /// The step waits for its next attempt.
    UntilNextAttempt,
}

/// The failure of a step beside a wait, whose error the handler still has, and whose retry is not
/// due yet.
pub(in crate::features::durable::journal) struct Hold {
    /// The revision of the log that has added it.
    pub(in crate::features::durable::journal) revision: u32,
    /// The time until the retry.
    pub(in crate::features::durable::journal) left: Duration,
    /// Whether a wait for a signal, a message or a child has ended since.
    pub(in crate::features::durable::journal) has_answer: bool,
}

impl Failure {
    /// Returns whether only a retry from a step tries the leaf again. After a `join!`, it is unknown
    /// whether the later step is due to the failure, so the operator decides (`wait/followed.rs`).
    fn is_final(&self) -> bool {
        self.followed_by.is_some() && self.kept != Some(Kept::InJoin)
    }

    pub(super) fn new(error: &JobError, place: Place, unwritten: Option<String>) -> Self {
        Self {
            error: error.clone(),
            place,
            is_new: unwritten.is_some(),
            unwritten,
            is_spent: false,
            kept: None,
            followed_by: None,
        }
    }
}

impl Entry {
    fn error(&self) -> Option<&JobError> {
        self.failure.as_ref().map(|failure| &failure.error)
    }

    pub(super) fn is_among(&self, errors: &[(String, JobError)]) -> bool {
        self.error()
            .is_some_and(|own| errors.iter().any(|(_, error)| error.is_clone_of(own)))
    }
}

impl Log {
    /// Returns the name of the record of the failure that an earlier run has got from a leaf.
    pub(in crate::features::durable::journal) fn expected_failure(
        &self,
        name: &str,
        id: Id,
    ) -> Option<String> {
        let number = || self.retries.failures.get(name).map_or(1, |count| count + 1);
        self.expected_end(id)
            .is_some_and(|(event, _)| event.is_failure())
            .then(|| failure_name(name, number()))
    }

    /// Notes that the handler has got an error from a step. It `is_stored` if an earlier run has
    /// got it as well.
    pub(in crate::features::durable::journal) fn note_failure(
        &mut self,
        name: &str,
        leaf: &Leaf,
        error: &JobError,
        place: Place,
        is_stored: bool,
    ) {
        let standing = match self.repeat(leaf.id, Event::is_result) {
            _ if !is_stored => Standing::Tentative,
            Some(Event::Failure) => Standing::Firm,
            Some(Event::Held) => Standing::Held,
            _ => Standing::Caught,
        };

        if self.retries.failures.values().sum::<u32>() as usize >= MAX_STEPS {
            return;
        }

        let number = self.retries.failures.entry(name.into()).or_default();
        *number += 1;
        let unwritten = (!is_stored).then(|| failure_name(name, *number));

        let entry = self.add(Event::Failure, name, &leaf.within);
        entry.standing = standing;
        entry.failure = Some(Failure::new(error, place, unwritten));
    }

    /// Makes the failures final that a step or call has followed, which has just succeeded. It may
    /// have undone earlier steps, or have done the work of the one that has failed.
    ///
    /// Test: `a_failure_that_a_step_has_followed_is_final`.
    pub(super) fn note_followed(&mut self, name: &str, leaf: &Leaf) {
        let is_alone = self.retries.begun_alone.contains(&leaf.id);
        for entry in &mut self.entries {
            let Some(failure) = &mut entry.failure else {
                continue;
            };

            // After a failure in a `join!` or a stream, the steps beside other steps are most likely
            // its further branches. Test: `the_other_items_of_a_stream_do_not_make_a_failure_final`.
            let is_in_join = failure.kept == Some(Kept::InJoin);
            let is_later = entry.revision <= leaf.revision && entry.id != leaf.id;
            if is_later && entry.standing != Standing::Held && (is_alone || !is_in_join) {
                failure
                    .followed_by
                    .get_or_insert_with(|| shown(name).into());
                if entry.standing != Standing::Firm && !is_in_join {
                    entry.standing = Standing::Firm;
                    self.is_needed = true;
                    self.revision += 1;
                }
            }
        }
    }

    /// Notes a step or call that begins while no other one runs, except those around it.
    pub(in crate::features::durable::journal) fn note_alone(&mut self, name: &str) {
        if self.entries.iter().any(|entry| entry.failure.is_some()) {
            self.retries.begun_alone.insert(Id::of(name));
        }
    }

    /// Makes some of the drops and failures final.
    fn confirm(&mut self, is_meant: impl Fn(&Entry) -> bool) {
        let is_open = |entry: &&mut Entry| entry.standing != Standing::Firm && is_meant(entry);
        for entry in self.entries.iter_mut().filter(is_open) {
            entry.standing = Standing::Firm;
            self.is_needed = true;
            self.revision += 1;
        }
    }

    /// Makes all drops and failures final, except for the failures that wait for their retry.
    pub(in crate::features::durable::journal) fn confirm_unheld(&mut self) {
        self.confirm(|entry| entry.standing != Standing::Held);
    }

    /// Makes a failure final after its step has used up its own attempts. The failure is stored
    /// without waiting for the next step.
    pub(in crate::features::durable::journal) fn confirm_failure(&mut self, error: &JobError) {
        let before = self.revision;
        self.confirm(|entry| entry.error().is_some_and(|own| own.is_clone_of(error)));
        self.saved.has_new_failure |= self.revision > before;

        let is_meant = |entry: &&Entry| entry.error().is_some_and(|own| own.is_clone_of(error));
        let step = self.entries.iter().find(is_meant).map(|entry| entry.id);
        let attempts = self
            .entries
            .iter_mut()
            .filter(|entry| Some(entry.id) == step);
        for failure in attempts.filter_map(|entry| entry.failure.as_mut()) {
            failure.is_spent = true;
        }
    }

    pub(in crate::features::durable::journal) fn current_hold(&self) -> Option<Hold> {
        let left = self.retries.due_at? - Instant::now();
        let held = self.held_failures();
        let is_held = |entry: &Entry| entry.standing == Standing::Held && entry.is_among(&held);
        let since = &self.entries[self.entries.iter().position(is_held)?..];

        Some(Hold {
            revision: since[0].revision,
            left,
            has_answer: since.iter().any(|entry| entry.is_answer),
        })
    }

    /// Makes all failures final, and lets the steps that fail later have all their retries.
    pub(in crate::features::durable::journal) fn end_holds(&mut self) {
        self.confirm(|_| true);
        self.retries.due_at = None;
        self.revision += std::mem::take(&mut self.retries.count).min(1);
    }

    /// Returns the failures that are not final, and whose errors the handler still has, as a
    /// `join!` does until its end.
    pub(in crate::features::durable::journal) fn held_failures(&self) -> Vec<(String, JobError)> {
        self.with_held_errors(|entry| entry.standing != Standing::Firm)
    }

    /// Notes that the handler may keep the error of a step through a wait.
    pub(in crate::features::durable::journal) fn note_kept(
        &mut self,
        error: &JobError,
        kept: Kept,
    ) {
        let failures = self
            .entries
            .iter_mut()
            .filter_map(|entry| entry.failure.as_mut());
        for failure in failures.filter(|failure| failure.error.is_clone_of(error)) {
            failure.kept = Some(kept);
        }
    }

    /// Makes the job show the latest kept error that the handler still has, unless its step is
    /// retried beside the wait. Returns the error with its step if it is new in this run.
    pub(in crate::features::durable::journal) fn show_kept_error(
        &mut self,
    ) -> Option<(String, JobError, Kept)> {
        let is_kept = |entry: &Entry| {
            entry.standing == Standing::Firm
                && entry
                    .failure
                    .as_ref()
                    .is_some_and(|failure| failure.kept.is_some())
        };
        let latest = self.with_held_errors(is_kept).pop();
        self.retries.kept_error = latest
            .as_ref()
            .map(|(_, error)| shown_part(error.message()));
        self.revision += u32::from(self.retries.kept_error != self.saved.history.kept_error);

        let (step, error) = latest?;
        let mut failures = self
            .entries
            .iter()
            .filter_map(|entry| entry.failure.as_ref());
        let failure =
            failures.find(|failure| failure.is_new && failure.error.is_clone_of(&error))?;
        Some((step, error, failure.kept?))
    }

    /// Returns the names and errors of some failures, if the handler still has these errors.
    ///
    /// The clones of a `JobError` are counted. If there are more than the log has, the handler has
    /// the others. So the journal must not keep a clone elsewhere during this call.
    fn with_held_errors(&self, is_meant: fn(&Entry) -> bool) -> Vec<(String, JobError)> {
        let errors = || self.entries.iter().filter_map(Entry::error);
        let is_held = |error: &JobError| {
            error.clones() > errors().filter(|own| own.is_clone_of(error)).count()
        };

        let meant = self.entries.iter().filter(|entry| is_meant(entry));
        let held = meant.filter_map(|entry| Some((&entry.name, entry.error()?)));
        // Collected before the errors are cloned, since their clones are counted.
        let held = Vec::from_iter(held.filter(|(_, error)| is_held(error)));
        Vec::from_iter(
            held.into_iter()
                .map(|(name, error)| (name.clone(), error.clone())),
        )
    }

    /// Returns how often steps were tried again beside a wait, not counting a retry that is still
    /// to come.
    pub(in crate::features::durable::journal) fn retries(&self) -> u32 {
        self.retries
            .count
            .saturating_sub(self.retries.due_at.is_some().into())
    }

    /// Keeps these failures until their retry, and makes the others final. Returns the time until
    /// then, and whether this run has set it to `delay`.
    pub(in crate::features::durable::journal) fn hold(
        &mut self,
        held: &[(String, JobError)],
        delay: Duration,
    ) -> (Duration, bool) {
        self.confirm(|entry| !entry.is_among(held));

        let mut has_waited = true;
        for entry in self.entries.iter_mut().filter(|entry| entry.is_among(held)) {
            has_waited &= entry.standing == Standing::Held;
            entry.standing = Standing::Held;
        }

        // The job has been woken for another leaf, which must not move the retry.
        // Test: `a_failure_beside_a_wait_is_shown_and_retried_on_its_schedule`.
        if has_waited && let Some(at) = self.retries.due_at {
            return (at - Instant::now(), false);
        }

        self.retries.count = self.retries() + 1;
        self.retries.due_at = Some(after(Instant::now(), delay));
        self.retries.of_steps = None;
        self.is_needed = true;
        self.revision += 1;
        (delay, true)
    }

    /// Notes when the held failures are tried again, by the clock of the store.
    pub(in crate::features::durable::journal) fn set_step_retry(&mut self, due: u64, error: &str) {
        let error = shown_part(error);
        self.retries.of_steps = Some(StepRetry { due, error });
    }

    /// Returns the permanent error that replaces the `answer` of the handler, if that is the error of
    /// a leaf that a step has followed. A retry would go on with work that may be undone. In the last
    /// attempt, any other error is replaced by one that names such a leaf.
    pub(in crate::features::durable::journal) fn final_error(
        &self,
        answer: &JobError,
        is_last_attempt: bool,
    ) -> Option<JobError> {
        let Some(returned) = self.returned(answer, false) else {
            return self.with_given_up(answer).filter(|_| is_last_attempt);
        };
        let is_returned =
            |entry: &&Entry| entry.error().is_some_and(|own| returned.is_clone_of(own));
        let (step, later) = self.entries.iter().filter(is_returned).find_map(|entry| {
            Some((
                shown(&entry.name),
                entry.failure.as_ref()?.followed_by.as_ref()?,
            ))
        })?;

        let is_step = |entry: &&Entry| entry.event == Event::Result || entry.failure.is_some();
        let first = self.entries.iter().find(is_step);
        let first = first.map_or(step, |entry| shown(&entry.name));
        Some(JobError::permanent(format!(
            "{}; step `{later}` has followed the failure of `{step}`, so retry this job from a step, \
             such as `{first}`",
            answer.message()
        )))
    }

    /// Adds to an error of the handler's own which step its retries have not run again.
    fn with_given_up(&self, answer: &JobError) -> Option<JobError> {
        let is_given_up = |entry: &&Entry| match &entry.failure {
            Some(failure) => failure.is_final(),
            None => entry.event == Event::Dropped && entry.is_replaced,
        };
        let step = shown(&self.entries.iter().find(is_given_up)?.name);
        let text = format!(
            "{}; step `{step}` was not tried again, since another has followed it; to repeat it, retry \
             this job from that step",
            answer.message()
        );
        matches!(
            answer.kind(),
            JobErrorKind::Retry | JobErrorKind::RetryIn(_)
        )
        .then(|| JobError::restored(answer.kind(), text))
    }

    /// Returns the error of a leaf that the handler has returned, perhaps wrapped in another error.
    fn returned(&self, answer: &JobError, dies: bool) -> Option<JobError> {
        let errors = || self.entries.iter().rev().filter_map(Entry::error);
        let is_same = |error: &&JobError| {
            error
                .without_context()
                .is_clone_of(answer.without_context())
        };

        // After `map_err(|error| format!("unpaid after {error}"))`, only the text links the answer
        // to its step. Test: `a_handled_failure_stays_even_if_the_handler_returns_it`.
        //
        // The same text may have another cause, which must not give a step more attempts than it
        // has. Test: `the_last_failure_of_a_step_with_attempts_is_stored`.
        let is_wrapped = |failure: &&Failure| {
            let text = failure.error.message();
            !text.is_empty() && answer.message().contains(text) && (dies || !failure.is_spent)
        };
        let failures = || {
            self.entries
                .iter()
                .rev()
                .filter_map(|entry| entry.failure.as_ref())
        };

        let wrapped = || failures().find(is_wrapped).map(|failure| &failure.error);
        errors().find(is_same).or_else(wrapped).cloned()
    }

    /// Makes the next run retry the leaf whose error the handler has returned, unless a step has
    /// followed it. If the job `dies`, dead children are retried too: the child with the returned
    /// error, and children after whose errors no leaf has begun. `last` is the highest number of a
    /// leaf.
    pub(in crate::features::durable::journal) fn note_returned(
        &mut self,
        answer: &JobError,
        dies: bool,
        last: u32,
    ) {
        let returned = self.returned(answer, dies);

        let mut dead = Vec::new();
        for entry in &mut self.entries {
            if entry.failure.as_ref().is_some_and(Failure::is_final) {
                continue;
            }

            let is_returned = entry
                .error()
                .zip(returned.as_ref())
                .is_some_and(|(error, returned)| returned.is_clone_of(error));

            // After `join!(call(a), call(b))`, the handler returns only one of two errors. A retry
            // needs both children. Test: `a_retry_repeats_only_the_dead_children_in_any_order`.
            if let Some(Failure { error, place, .. }) = &entry.failure
                && let Some(ChildError {
                    step,
                    end: ChildEnd::Dead { .. },
                    ..
                }) = error.source_as()
                && dies
                && (is_returned || place.last == last)
            {
                dead.push(Id::of(step));
                entry.event = Event::Again;
            }

            let is_firm = entry.standing == Standing::Firm;
            // A later step has replaced the one that was given up, or has undone earlier ones.
            //
            //     if timeout(6s, step(bank_a)).is_err() { step(bank_b) }; step(mail)?
            //
            // Test: `a_step_that_has_timed_out_does_not_run_after_a_wait_or_a_retry`.
            let stays = match entry.event {
                Event::Failure => is_firm && !is_returned,
                Event::Dropped => is_firm || entry.is_replaced,
                Event::Outrun => entry.is_replaced && returned.is_some(),
                _ => is_firm,
            };
            entry.standing = if stays {
                Standing::Firm
            } else {
                Standing::Tentative
            };
        }

        // A drop that nothing has followed may be the cause of the failure, so its step runs again.
        self.forget_recent_drops(|_| true);
        if dies {
            self.retries.count = 0;
        }

        self.retry(dead);
        self.revision += 1;
    }

    /// Notes that the error from [`note_returned`](Self::note_returned) makes the job a dead
    /// letter.
    pub(in crate::features::durable::journal) fn note_death(&mut self, death: Death) {
        self.retries.death = Some(death);
    }

    pub(in crate::features::durable::journal) fn retry(
        &mut self,
        calls: impl IntoIterator<Item = Id>,
    ) {
        self.retries.dead_children.extend(calls);
        self.is_needed |= !self.retries.dead_children.is_empty();
    }

    pub(in crate::features::durable::journal) fn is_to_retry(&self, call: Id) -> bool {
        self.retries.dead_children.contains(&call)
    }

    pub(in crate::features::durable::journal) fn note_retried(&mut self, call: Id) {
        self.retries.dead_children.remove(&call);
        self.revision += 1;
    }
}

fn shown_part(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_SHOWN)].into()
}

/// Returns whether a job that ends with this error runs again, if it has an attempt left.
pub(in crate::features::durable::journal) fn is_retried(
    error: &JobError,
    is_last_attempt: bool,
) -> bool {
    match error.kind() {
        JobErrorKind::Retry | JobErrorKind::RetryIn(_) => !is_last_attempt,
        kind => matches!(kind, JobErrorKind::Snooze(_)),
    }
}
