//! The steps and waits (*leaves*, see `../mod.rs`) that a handler has dropped without a result, for
//! example after a timeout of tokio.
//!
//! No run can make that timer fire sooner. So a later run keeps the leaf pending until the handler
//! drops it again.
//!
//! That takes time, in which the other steps get no turn. If they have a `timeout` of their own, it
//! runs meanwhile, and may elapse although it never did before. Such a step is *starved*, and stops
//! the run (`../stop.rs`). Here `card` is starved if a worker is lost after 22 seconds:
//!
//! ```text
//! join!(
//!     { timeout(20s, step(bank_a)); step(bank_b) },
//!     { step(takes_18s); timeout(15s, step(card)) },
//! )
//! ```

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use super::{Entry, Log, Standing};
use crate::{
    journal::{
        leaves::Cause,
        phase::{Leaf, Phase},
    },
    step::{
        MAX_STEPS,
        history::{Event, Id},
    },
    store::millis,
};

/// If a leaf is dropped and begun again in a loop, only this many of its drops are stored. Each
/// later run has to wait for them.
pub(super) const KEPT_DROPS: usize = 3;
/// The most drops that a run notes.
const MAX_DROPS: usize = 2 * MAX_STEPS;
/// Drops that are less than this far apart count as having the same cause.
const SAME_TIME: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Drops {
    /// How long after the start of a run the handler has dropped a leaf, at most. In milliseconds.
    pub(super) dropped_after: Option<u64>,
    /// The times at which the handler has repeated a drop of the history. The other leaves had to
    /// wait for each of these drops.
    repeated_at: Vec<Instant>,
    pub(super) unexpected: Vec<Unexpected>,
    /// The waits that have lost a race, until they begin again.
    pub(super) lost: BTreeSet<Id>,
    /// The [recent](super::recent) drops of an earlier run that this one has yet to repeat.
    pub(super) recent: BTreeSet<Id>,
    /// Whether this run has a recent drop that it has not tried to store.
    pub(super) has_new_drop: bool,
}

/// A drop that the history does not have. Its leaf has not run, or has lost most of its time to the
/// repetition of the history.
#[derive(Debug)]
pub(in crate::features::durable::journal) struct Unexpected {
    pub(in crate::features::durable::journal) name: String,
    pub(in crate::features::durable::journal) is_step: bool,
    /// Whether its records were still being read.
    pub(in crate::features::durable::journal) was_unread: bool,
    /// When it was dropped, if it is a step that has spent most of its time waiting for the run to
    /// repeat other drops.
    starved_at: Option<Instant>,
}

impl Log {
    /// Notes that the handler has dropped a leaf, this long after the start of the run. Returns
    /// whether an earlier run has done so too.
    pub(in crate::features::durable::journal) fn note_drop(
        &mut self,
        name: &str,
        leaf: &Leaf,
        cause: Cause,
        after: Duration,
    ) -> bool {
        let is_step = !leaf.goal.is_wait();
        let has_run = is_step && matches!(leaf.phase, Phase::Running | Phase::Storing);
        if !leaf.goal.needs_turn_to_begin() && cause != Cause::Error {
            self.drops.lost.insert(leaf.id);
        }

        let now = Instant::now();
        // These two are read first, since `repeat` takes the drop out of the expected events.
        let was_held_up = self.has_held_up(name, leaf);
        let is_following = self.next().is_some();
        let listed = self.repeat(leaf.id, Event::is_drop);
        let repeated = listed.filter(|event| event.is_drop());

        let event = match (repeated, cause) {
            (Some(Event::Outrun), _) => Event::Outrun,
            (Some(_), _) | (None, Cause::Other) => Event::Dropped,
            // In `select! { step(a), cx.sleep(6s) }`, `a` has lost while it was running. It must
            // not run again, even if a deploy removes the sleep. An outer step needs no such event:
            // a later run goes through its code, and its inner leaves have their own events.
            // Test: `a_run_that_needs_a_step_that_was_given_up_stops_and_names_the_remedy`.
            (None, Cause::Value) if has_run && !self.has_inner(name) => Event::Outrun,
            // A later run gets the same result and drops the leaf again, so no event is needed.
            (None, _) => {
                self.forget_surplus_drops(leaf.id);
                return false;
            }
        };

        if event == Event::Dropped {
            // Rounded, so that it seldom changes.
            let after = millis(after).max(1_000).next_power_of_two();
            self.drops.dropped_after = self.drops.dropped_after.max(Some(after));
        }

        let was_recent = repeated.is_none() && self.drops.recent.remove(&leaf.id);
        if is_following && matches!(repeated, Some(Event::Dropped | Event::Left)) {
            self.drops.repeated_at.push(now);
        }

        // Test: `a_run_stops_if_it_has_used_up_the_timeout_of_a_step_by_waiting_for_a_drop`.
        let is_starved = was_held_up && event == Event::Dropped && listed.is_none() && !was_recent;
        if (repeated.is_none() && !has_run) || is_starved {
            self.drops.unexpected.push(Unexpected {
                name: name.into(),
                is_step,
                was_unread: matches!(leaf.phase, Phase::Unread),
                starved_at: is_starved.then_some(now),
            });
        }

        // A step with leaves inside is not held back itself, since its inner steps are.
        let is_recent =
            event == Event::Dropped && (was_recent || (has_run && !self.has_inner(name)));
        let drops = self.entries.iter().filter(|entry| entry.event.is_drop());
        if drops.count() < MAX_DROPS {
            let entry = self.add(event, name, &leaf.within);
            entry.standing = standing_of(repeated);
            entry.is_effect = leaf.goal.needs_turn_to_begin();
            entry.is_recent = is_recent;
            let is_new = entry.is_recent_drop() && !was_recent;
            self.drops.has_new_drop |= is_new;
        }

        repeated.is_some()
    }

    /// Returns whether a step has spent most of its time waiting for the run to repeat drops.
    fn has_held_up(&self, name: &str, step: &Leaf) -> bool {
        let free_since = match self.next() {
            Some((Event::Dropped | Event::Left, _)) => Some(Instant::now()),
            _ => self.drops.repeated_at.last().copied(),
        };

        !step.goal.is_wait()
            && matches!(step.phase, Phase::New | Phase::Running)
            && free_since.is_some_and(|since| since - step.opened_at > since.elapsed())
            // An outer step loses no time, since the earlier runs have waited for the drops inside
            // it too. Test: `a_step_may_time_out_after_a_repeated_drop_inside_it`.
            && !self.has_inner(name)
    }

    /// Returns a step whose timeout has most likely elapsed only because the run has held it up.
    ///
    /// There is an exception. With one timeout around a `join!`, this run may come to a step that
    /// the earlier ones did not reach before the timeout. Such a step has never begun, and is
    /// dropped at the same time as the leaves whose drops are repeated.
    ///
    /// Without the exception, this test fails:
    /// `a_step_that_no_run_has_come_to_does_not_begin_while_a_run_repeats_a_drop`.
    pub(in crate::features::durable::journal) fn starved_step(&self) -> Option<&str> {
        let has_begun = |id| {
            self.saved
                .history
                .with(|event| event == Event::Open)
                .any(|open| open == id)
        };
        let is_alone = |at: Instant| {
            let mut others = self.drops.repeated_at.iter();
            others.all(|other| at.max(*other) - at.min(*other) >= SAME_TIME)
        };

        let starved = self.drops.unexpected.iter().find(|drop| {
            (drop.starved_at).is_some_and(|at| is_alone(at) || has_begun(Id::of(&drop.name)))
        });
        starved.map(|drop| &*drop.name)
    }

    /// Notes that the handler goes on waiting without the steps that it has dropped, and without
    /// the errors that it has caught. A step beside them may keep the job in memory for long, so
    /// these drops and errors are stored at once.
    pub(in crate::features::durable::journal) fn keep_drops_and_errors(&mut self) {
        let is_tentative = |entry: &Entry| entry.standing == Standing::Tentative;
        if !self.entries.iter().any(is_tentative) {
            return;
        }

        let held = self.held_failures();
        let is_new = |entry: &&mut Entry| {
            is_tentative(entry)
                && match entry.event {
                    Event::Dropped => entry.is_effect,
                    Event::Failure => !entry.is_among(&held),
                    _ => false,
                }
        };

        for entry in self.entries.iter_mut().filter(is_new) {
            entry.standing = Standing::Caught;
            self.is_needed = true;
            self.revision += 1;
            self.saved.urgent = self.revision;
        }
    }

    /// Asks the task to store the current history, without waiting for the next step or the end of
    /// the run.
    pub(in crate::features::durable::journal) fn store_soon(&mut self) {
        self.saved.urgent = self.revision;
    }

    /// Returns whether the history has changes that must not wait.
    pub(in crate::features::durable::journal) fn has_urgent_changes(&self) -> bool {
        !self.is_saved(self.saved.urgent)
    }

    /// Notes that the run ends with a step that has begun, and that the handler has stopped
    /// polling.
    pub(in crate::features::durable::journal) fn note_cut_off(&mut self, name: &str, leaf: &Leaf) {
        self.add(Event::Dropped, name, &leaf.within);
        self.drops.dropped_after = self.drops.dropped_after.or(Some(0));
        self.is_needed = true;
    }

    /// Matches the drops that this run has made before it had read the history with the drops in
    /// the history.
    ///
    /// A handler may drop its first leaf after one poll. The run would otherwise expect that drop
    /// still, and take the next leaf with that name for given up.
    /// Test: `a_step_that_is_dropped_before_the_first_read_may_run_later`.
    pub(super) fn match_early_drops(&mut self) {
        for at in 0..self.entries.len() {
            let Entry { event, id, .. } = self.entries[at];
            if event.is_drop()
                && let Some(repeated) = self.repeat(id, Event::is_drop)
                && repeated.is_drop()
            {
                self.entries[at].standing = standing_of(Some(repeated));
                self.drops
                    .unexpected
                    .retain(|other| Id::of(&other.name) != id);
            }
        }
    }

    /// Keeps only the first drops of a leaf that has now ended in another way. After
    /// `while timeout(1s, cx.sleep(4s)).is_err() {}`, each later run waits a second for each drop.
    ///
    /// Test: `a_loop_that_has_ended_repeats_three_rounds`.
    pub(super) fn forget_surplus_drops(&mut self, of: Id) {
        let mut drops = 0;
        self.entries.retain(|entry| {
            let is_own = entry.id == of && entry.event.is_drop();
            drops += usize::from(is_own);
            !is_own || drops <= KEPT_DROPS
        });

        if self.has_diverged {
            self.expected
                .retain(|(event, id, _)| *id != of || !event.is_drop());
        }
    }

    /// Returns whether the earlier runs have dropped an open leaf for good, so that it must neither
    /// begin nor end.
    ///
    /// A loop around a timer may have fewer rounds in this run. So a wait is free once this run has
    /// dropped it too.
    pub(in crate::features::durable::journal) fn is_given_up(&self, leaf: &Leaf) -> bool {
        let is_next = |(event, _): (Event, usize)| event.is_drop();
        let last = || self.expected.iter().rfind(|(_, id, _)| *id == leaf.id);
        let is_own_drop = |entry: &Entry| entry.id == leaf.id && entry.event.is_drop();

        self.expected_end(leaf.id).is_some_and(is_next)
            && last().is_some_and(|(event, ..)| event.is_drop())
            && (!leaf.goal.is_wait() || !self.entries.iter().any(is_own_drop))
    }

    /// Returns for how long the handler may need to drop a leaf again. `None` if the stored history
    /// does not say.
    pub(in crate::features::durable::journal) fn dropped_after(&self) -> Option<Duration> {
        self.saved.history.dropped_after.map(Duration::from_millis)
    }

    /// Returns whether a wait has lost a race, and has not begun again.
    pub(in crate::features::durable::journal) fn is_lost(&self, wait: Id) -> bool {
        self.drops.lost.contains(&wait)
    }

    pub(in crate::features::durable::journal) fn unexpected_drops(&self) -> &[Unexpected] {
        &self.drops.unexpected
    }
}

/// Returns the standing of a drop, given its event in the history.
fn standing_of(repeated: Option<Event>) -> Standing {
    match repeated {
        None => Standing::Tentative,
        Some(Event::Dropped) => Standing::Firm,
        Some(_) => Standing::Caught,
    }
}
