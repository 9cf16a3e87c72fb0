//! The event log of a run: its own events, and the events of earlier runs that it has yet to
//! repeat. Together they are the job's next [`History`]. `../mod.rs` defines the terms.
//!
//! | file | content |
//! | --- | --- |
//! | `failures.rs` | the errors that the handler has got, and whether a later run gets them again |
//! | `drops.rs`, `recent.rs` | the leaves that it has dropped |
//! | `denials.rs` | the calls in which `has_step` has returned false |
//! | `pauses.rs` | time for its other awaits |
//! | `nesting.rs` | the steps around each leaf |
//! | `saving.rs` | turning the log into records |
//!
//! Whether a failure or a drop is repeated depends on what has followed from it (`Standing`):
//!
//! | handler | after a lost worker | after a failure of the job |
//! | --- | --- | --- |
//! | `step(a)` fails | `a` runs again | `a` runs again |
//! | then `step(b)` begins | the error is repeated | `a` runs again |
//! | then `step(b)` succeeds | the error is repeated | the error is repeated |
//! | then a wait begins | the error is repeated | `a` only runs again if its error was returned |

mod denials;
mod drops;
mod failures;
mod nesting;
mod pauses;
mod recent;
mod saving;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

pub(super) use self::failures::{Kept, is_retried};
use self::{
    denials::Denials,
    drops::Drops,
    failures::{Failure, Retries},
    nesting::Nesting,
    pauses::Pauses,
    saving::Saved,
};
use super::{
    idle::LINGER,
    phase::{Goal, Leaf},
};
use crate::{
    job::JobError,
    step::{
        Place,
        history::{CatchUp, Event, History, Id},
    },
    store::millis,
};

/// Whether a later run gets a failure or a drop again, instead of trying the leaf once more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// Nothing has followed from it, so the leaf is tried again.
    Tentative,
    /// A step has followed. The leaf is only tried again if the job fails.
    Caught,
    /// The handler keeps the error beside a wait. The step is tried again after a delay.
    Held,
    /// A wait or a completed step has followed, or the step has no attempt left. Later runs get the same outcome.
    Firm,
}

#[derive(Debug)]
struct Entry {
    event: Event,
    name: String,
    id: Id,
    within: Vec<String>,
    standing: Standing,
    failure: Option<Failure>,
    /// The revision of the log that has added it.
    revision: u32,
    /// Whether it is the drop of a step or a call.
    is_effect: bool,
    /// Set on such a drop once a later step or call has succeeded, perhaps as its fallback.
    is_replaced: bool,
    /// Whether it is the drop of a running step. Until something follows from it, that is a
    /// [`recent`] drop.
    is_recent: bool,
    /// Whether it is the result of a wait for a signal, a message or a child.
    is_answer: bool,
}

impl Entry {
    /// Returns the event for the next run.
    fn stored_event(&self) -> Event {
        match (self.standing, self.event) {
            (Standing::Tentative, _) => Event::Again,
            (Standing::Held, _) => Event::Held,
            (Standing::Caught, Event::Failure) => Event::Caught,
            (Standing::Caught, Event::Dropped) => Event::Left,
            (Standing::Caught | Standing::Firm, event) => event,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Log {
    /// The events of this run.
    entries: Vec<Entry>,
    /// The events of earlier runs that this one has yet to repeat, with their positions in the
    /// stored history.
    expected: VecDeque<(Event, Id, usize)>,
    /// Whether the run has left the path of the earlier ones. Their order then only applies to the
    /// leaves that are open.
    has_diverged: bool,
    /// The stored catch-up, until the run continues it.
    catch_up: Option<CatchUp>,
    /// Whether a later run could go another way without the events.
    is_needed: bool,
    /// Rises with each change. A leaf notes it when it begins, and has its effect only after that
    /// revision is stored.
    revision: u32,
    saved: Saved,
    retries: Retries,
    drops: Drops,
    denials: Denials,
    nesting: Nesting,
    pauses: Pauses,
}

impl Log {
    /// Takes the stored history. `retry_at` is the time of its [`StepRetry`], unless that is due.
    pub(super) fn load(&mut self, history: History, retry_at: Option<Instant>) {
        for (position, (event, id)) in history.events().enumerate() {
            self.is_needed |= !matches!(event, Event::Denied | Event::Recent);
            match event {
                Event::Denied => {}
                Event::Retry => drop(self.retries.dead_children.insert(id)),
                Event::Lost => drop(self.drops.lost.insert(id)),
                Event::Recent => drop(self.drops.recent.insert(id)),
                // The step retry is due, so the step runs again.
                Event::Held if retry_at.is_none() => {
                    self.expected.push_back((Event::Again, id, position));
                }
                _ => self.expected.push_back((event, id, position)),
            }
        }

        let again = (self.expected.iter()).filter(|(event, ..)| *event == Event::Again);
        self.retries.tried_again = again.map(|(_, id, _)| *id).collect();

        self.add_outer(history.outer.iter().copied());
        self.catch_up.clone_from(&history.catch_up);
        self.retries.not_before = history.not_before;
        self.retries.of_steps = retry_at.and(history.step_retry.clone());
        self.retries.due_at = retry_at;
        self.retries.count = history.retries;
        self.pauses.busy_before = Duration::from_millis(history.busy_for);
        self.drops.dropped_after = self.drops.dropped_after.max(history.dropped_after);

        if history.death.is_some() {
            // This is the retry of the dead letter. If its worker is lost, the next run must not
            // take that for the earlier death.
            // Test: `a_retry_whose_worker_is_killed_goes_on`.
            self.revision += 1;
            self.store_soon();
        }

        self.saved.history = history;
        self.match_early_drops();
    }

    pub(super) fn revision(&self) -> u32 {
        self.revision
    }

    pub(super) fn take_catch_up(&mut self) -> Option<CatchUp> {
        self.catch_up.take()
    }

    pub(super) fn busy_before(&self) -> Duration {
        self.pauses.busy_before
    }

    /// Notes when the retry of the job is due, by the clock of the store.
    pub(super) fn set_not_before(&mut self, time: u64) {
        self.retries.not_before = Some(time);
    }

    /// Returns the event that has to come next, while the run repeats the earlier ones.
    pub(super) fn next(&self) -> Option<(Event, Id)> {
        let (event, id, _) = self.expected.front().filter(|_| !self.has_diverged)?;
        Some((*event, *id))
    }

    pub(super) fn skip(&mut self) {
        self.expected.pop_front();
    }

    /// Gives up the order of the history. Its results still hold, and so do the drops of each leaf
    /// whose last event was a drop. A deploy must not bring back a step that was given up.
    pub(super) fn diverge(&mut self) {
        self.has_diverged = true;
        let last = BTreeMap::from_iter(self.expected.iter().map(|(event, id, _)| (*id, *event)));
        self.expected
            .retain(|(event, id, _)| event.is_result() || (event.is_drop() && last[id].is_drop()));
    }

    /// Returns the first event that is expected of a leaf, other than its beginning.
    fn expected_end(&self, of: Id) -> Option<(Event, usize)> {
        let end = self
            .expected
            .iter()
            .find(|(event, id, _)| *id == of && !event.is_start());
        end.map(|(event, _, position)| (*event, *position))
    }

    /// Returns when an earlier run has got the result of a leaf.
    pub(super) fn position(&self, id: Id) -> Option<usize> {
        let (event, position) = self.expected_end(id)?;
        event.is_result().then_some(position)
    }

    /// Returns whether an earlier run has got an error from a leaf or has dropped it, and this run
    /// tries it again.
    pub(super) fn is_tried_again(&self, id: Id) -> bool {
        self.retries.tried_again.contains(&id)
    }

    /// Removes the first expected event of a leaf and returns it, if it is of this kind or only
    /// asks for another try.
    fn repeat(&mut self, of: Id, is_kind: fn(Event) -> bool) -> Option<Event> {
        let (event, position) = self
            .expected_end(of)
            .filter(|(event, _)| is_kind(*event) || *event == Event::Again)?;

        let at = self
            .expected
            .partition_point(|(.., other)| *other < position);
        self.expected.remove(at).map(|_| event)
    }

    fn add(&mut self, event: Event, name: &str, within: &[String]) -> &mut Entry {
        self.revision += 1;
        let at = self.entries.len();
        self.entries.push(Entry {
            event,
            name: name.into(),
            id: Id::of(name),
            within: within.into(),
            standing: Standing::Firm,
            failure: None,
            revision: self.revision,
            is_replaced: false,
            is_effect: false,
            is_recent: false,
            is_answer: false,
        });

        &mut self.entries[at]
    }

    /// Notes that the handler comes to a leaf, which may be due to the failures and drops so far.
    /// Failures that wait for their retry only count if `ends_holds` is set.
    pub(super) fn note_begin(&mut self, name: &str, is_wait: bool, ends_holds: bool) {
        self.drops.unexpected.retain(|other| other.name != name);
        let id = Id::of(name);
        self.drops.lost.remove(&id);

        // A layer may call the handler again.
        self.retries.death = None;

        // The urgent changes may be stored already, but the history also has to name this step
        // before it runs.
        if !is_wait && self.saved.urgent > 0 && self.saved.urgent == self.revision {
            self.revision += 1;
        }
        self.revision += self.denials.confirm(id);

        for entry in &mut self.entries {
            let standing = match entry.standing {
                Standing::Held if !ends_holds => continue,
                Standing::Firm => continue,
                // A wait makes the failures before it final. `step_with` relies on that: after the
                // pause before its next attempt, no later run repeats the earlier attempt.
                // Test: `a_step_without_attempts_left_ends_its_job_whose_retry_has_one_more`.
                _ if is_wait => Standing::Firm,
                Standing::Caught => continue,
                Standing::Tentative | Standing::Held => Standing::Caught,
            };

            entry.standing = standing;
            self.is_needed = true;
            self.revision += 1;
        }
    }

    /// Notes that the handler has got a value, or the failure of a child.
    pub(super) fn note_result(
        &mut self,
        name: &str,
        leaf: &Leaf,
        error: Option<&JobError>,
        place: Place,
    ) {
        self.forget_surplus_drops(leaf.id);
        self.repeat(leaf.id, Event::is_result);

        // In `if timeout(6s, step(a)).is_err() { step(b) }`, `b` has now done the work of `a`.
        // `note_returned` needs to know that.
        // Test: `the_steps_after_a_failure_are_named_and_a_retry_can_start_before_it`.
        if leaf.goal.needs_turn_to_begin() && error.is_none() {
            let earlier = |entry: &&mut Entry| entry.is_effect && entry.revision <= leaf.revision;
            for entry in self.entries.iter_mut().filter(earlier) {
                entry.is_replaced = true;
            }
            self.note_followed(name, leaf);
        }

        if leaf.is_inside() || error.is_some() {
            let failure = error.map(|error| Failure::new(error, place, None));
            let entry = self.add(Event::Result, name, &leaf.within);
            entry.failure = failure;
            entry.is_answer = leaf.origin.is_some() || matches!(leaf.goal, Goal::Child);
        }
    }

    /// Returns whether the run has done something that needs a history.
    pub(super) fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// Notes that several leaves are open, whose order may matter.
    pub(super) fn note_rivals(&mut self) {
        self.is_needed = true;
    }

    /// Notes that an effect begins beside an open wait, and not because of a result. If something
    /// else that the handler awaits has led to it, a later run has to come to the effect before it
    /// gets the result of the wait.
    ///
    /// In `select! { wait(a), { sleep(1s); step(remind) } }`, a worker is lost during `remind`, and
    /// then `a` is sent. Test: `a_signal_does_not_overtake_the_timer_that_has_begun_an_inner_step`.
    pub(super) fn note_effect_beside_wait(&mut self) {
        if self.pauses.busy_for > 0 {
            self.is_needed = true;
            self.revision += 1;
        }
    }

    /// Notes that something other than a leaf has woken the handler, this long after its start.
    pub(super) fn note_busy(&mut self, time: Duration) {
        // Doubled to leave room for a slower run, and rounded so that it seldom changes.
        let time = (millis(time.min(LINGER)) * 2).next_power_of_two();
        if time > self.pauses.busy_for {
            self.pauses.busy_for = time;
            self.revision += 1;
        }
    }
}
