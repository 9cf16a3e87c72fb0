//! What the history says: the events of a run, and those of earlier runs that it has yet to repeat. Together they are the job's
//! next [`History`].

mod drops;
mod failures;
mod pauses;
mod recent;
mod saving;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
    time::Duration,
};

use tokio::time::Instant;

pub(super) use self::failures::is_retried;
use self::{drops::Unexpected, failures::Failure, pauses::Pauses};
use super::{idle::LINGER, phase::Leaf};
use crate::{
    job::JobError,
    sorted::map_of,
    step::{
        MAX_STEPS, Place,
        history::{CatchUp, Event, History, Id, StepRetry},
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
    /// Whether it is the drop of a running step. Until something follows from it, that is a [`recent`] drop.
    is_recent: bool,
    /// Whether it is the result of a wait for a signal or a message.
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
    entries: Vec<Entry>,
    /// With their positions in the stored history.
    expected: VecDeque<(Event, Id, usize)>,
    /// Whether the run has left the path of the earlier ones. Their order then only applies to the leaves that are open.
    has_diverged: bool,
    failures: BTreeMap<String, u32>,
    to_retry: BTreeSet<Id>,
    tried_again: BTreeSet<Id>,
    /// The stored catch-up, until the run continues it.
    catch_up: Option<CatchUp>,
    not_before: Option<u64>,
    step_retry: Option<StepRetry>,
    /// When that retry is due, by the clock of this process.
    retry_at: Option<Instant>,
    retries: u32,
    /// For how long an earlier run, and this one, have awaited other things than leaves.
    busy_before: Duration,
    busy_for: u64,
    pauses: Pauses,
    dropped_after: Option<u64>,
    /// The times at which the handler has repeated a drop of the history. Until each, the other leaves had to wait.
    repeated_at: Vec<Instant>,
    unexpected: Vec<Unexpected>,
    /// The recent drops of an earlier run that this one has yet to repeat.
    recent: BTreeSet<Id>,
    /// Whether this run has a recent drop that it has not tried to store.
    has_new_drop: bool,
    lost: BTreeSet<Id>,
    /// The step around each leaf that has one.
    outer: BTreeMap<Id, Id>,
    /// How often `has_step` has returned false for each step in this run.
    denials: BTreeMap<Id, usize>,
    /// The steps for which it has done so since the last leaf began, and whether the handler has awaited something else since.
    new_denials: Vec<(Id, bool)>,
    /// Whether a later run could go another way without the events.
    is_needed: bool,
    /// Rises with each change.
    revision: u32,
    /// A revision that is stored even if no effect waits for it.
    urgent: u32,
    /// The last revision that is stored, and its record.
    saved: (u32, History),
}

impl Log {
    /// Takes the stored history. `retry_at` is the time of its [`StepRetry`], unless that is due.
    pub(super) fn load(&mut self, history: History, retry_at: Option<Instant>) {
        for (position, (event, id)) in history.events().enumerate() {
            self.is_needed |= !matches!(event, Event::Denied | Event::Recent);
            match event {
                Event::Denied => {}
                Event::Retry => drop(self.to_retry.insert(id)),
                Event::Lost => drop(self.lost.insert(id)),
                Event::Recent => drop(self.recent.insert(id)),
                Event::Held if retry_at.is_none() => {
                    self.expected.push_back((Event::Again, id, position));
                }
                _ => self.expected.push_back((event, id, position)),
            }
        }
        let again = (self.expected.iter()).filter(|(event, ..)| *event == Event::Again);
        self.tried_again = again.map(|(_, id, _)| *id).collect();
        self.add_outer(history.outer.iter().copied());
        self.catch_up.clone_from(&history.catch_up);
        self.not_before = history.not_before;
        self.step_retry = retry_at.and(history.step_retry.clone());
        self.retry_at = retry_at;
        self.retries = history.retries;
        self.busy_before = Duration::from_millis(history.busy_for);
        self.dropped_after = self.dropped_after.max(history.dropped_after);
        self.saved.1 = history;
        self.match_early_drops();
    }

    pub(super) fn revision(&self) -> u32 {
        self.revision
    }

    pub(super) fn take_catch_up(&mut self) -> Option<CatchUp> {
        self.catch_up.take()
    }

    pub(super) fn busy_before(&self) -> Duration {
        self.busy_before
    }

    /// Notes when the retry of the job is due, by the clock of the store.
    pub(super) fn set_not_before(&mut self, time: u64) {
        self.not_before = Some(time);
    }

    /// Returns the event that has to come next, while the run repeats the earlier ones.
    pub(super) fn next(&self) -> Option<(Event, Id)> {
        let (event, id, _) = self.expected.front().filter(|_| !self.has_diverged)?;
        Some((*event, *id))
    }

    pub(super) fn skip(&mut self) {
        self.expected.pop_front();
    }

    /// Gives up the order of the history. Its results still hold, and so does each drop that was the last event of its leaf.
    pub(super) fn diverge(&mut self) {
        self.has_diverged = true;
        let last = map_of(self.expected.iter().map(|(event, id, _)| (*id, *event)));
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

    /// Returns whether an earlier run has got an error from a leaf or has dropped it, and this run tries it again.
    pub(super) fn is_tried_again(&self, id: Id) -> bool {
        self.tried_again.contains(&id)
    }

    /// Removes the first expected event of a leaf and returns it, if it is of this kind or only asks for another try.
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

    /// Notes that the handler comes to a leaf, which may be due to the failures and drops so far. Those that wait for their retry
    /// only count if it `ends_holds`.
    pub(super) fn note_begin(&mut self, name: &str, is_wait: bool, ends_holds: bool) {
        self.unexpected.retain(|other| other.name != name);
        let id = Id::of(name);
        self.lost.remove(&id);
        // The urgent changes may be stored already, but the history also has to name this step before it runs.
        if !is_wait && self.urgent > 0 && self.urgent == self.revision {
            self.revision += 1;
        }
        for (denied, has_awaited) in std::mem::take(&mut self.new_denials) {
            // The handler has done work outside of steps, and this step marks it as done. A later run has to skip that work.
            if denied == id && has_awaited {
                self.denials.entry(id).and_modify(|count| *count -= 1);
            }
            self.revision += 1;
        }
        for entry in &mut self.entries {
            let standing = match entry.standing {
                Standing::Held if !ends_holds => continue,
                Standing::Firm => continue,
                _ if is_wait => Standing::Firm,
                Standing::Caught => continue,
                Standing::Tentative | Standing::Held => Standing::Caught,
            };
            entry.standing = standing;
            self.is_needed = true;
            self.revision += 1;
        }
    }

    /// Notes that a leaf begins inside these steps.
    pub(super) fn note_inner(&mut self, name: &str, within: &[String]) {
        let Some((outer, further_out)) = within.split_last() else {
            self.outer.remove(&Id::of(name));
            return;
        };
        self.outer.insert(Id::of(name), Id::of(outer));
        if !self.has_inner(outer) {
            self.note_inner(outer, further_out);
            self.add(Event::Began, outer, further_out);
        }
    }

    /// Takes pairs of a leaf and the step around it, for the leaves that have no such step yet.
    pub(super) fn add_outer(&mut self, pairs: impl IntoIterator<Item = (Id, Id)>) {
        for (leaf, outer) in pairs {
            self.outer.entry(leaf).or_insert(outer);
        }
    }

    /// Returns the steps around a leaf, the innermost first.
    pub(super) fn outer_steps(&self, leaf: Id) -> impl Iterator<Item = Id> {
        let outer = |id: &Id| self.outer.get(id).copied();
        // Limited, since a deploy may have swapped two steps.
        iter::successors(outer(&leaf), outer).take(self.outer.len())
    }

    /// Returns whether the code of an open step has begun other leaves.
    fn has_inner(&self, step: &str) -> bool {
        let last = self.entries.iter().rfind(|entry| entry.name == step);
        last.is_some_and(|entry| entry.event == Event::Began)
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
        if leaf.goal.needs_turn_to_begin() && error.is_none() {
            let earlier = |entry: &&mut Entry| entry.is_effect && entry.revision <= leaf.revision;
            for entry in self.entries.iter_mut().filter(earlier) {
                entry.is_replaced = true;
            }
        }
        if leaf.is_inside() || error.is_some() {
            let failure = error.map(|error| Failure::new(error, place, None));
            let entry = self.add(Event::Result, name, &leaf.within);
            entry.failure = failure;
            entry.is_answer = leaf.origin.is_some();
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

    /// Notes that an effect begins beside an open wait, and not because of a result. If something else that the handler awaits has led
    /// to it, a later run has to come to the effect before it gets the result of the wait.
    pub(super) fn note_effect_beside_wait(&mut self) {
        if self.busy_for > 0 {
            self.is_needed = true;
            self.revision += 1;
        }
    }

    /// Notes that something other than a leaf has woken the handler, this long after its start.
    pub(super) fn note_busy(&mut self, time: Duration) {
        // With room for a slower run, and rounded so that it seldom changes.
        let time = (millis(time.min(LINGER)) * 2).next_power_of_two();
        if time > self.busy_for {
            self.busy_for = time;
            self.revision += 1;
        }
    }

    /// Returns the answer of `has_step` for a step that this run has not got yet. As many calls get false as in the earlier runs.
    /// `history` is the stored one, if it is not loaded.
    pub(super) fn has_step(&mut self, id: Id, is_stored: bool, history: Option<&History>) -> bool {
        let denied = history
            .unwrap_or(&self.saved.1)
            .with(|event| event == Event::Denied);
        let before = denied.filter(|other| *other == id).count();
        let all: usize = self.denials.values().sum();
        let own = self.denials.entry(id).or_default();
        if is_stored && *own >= before {
            return true;
        }
        if all < MAX_STEPS {
            *own += 1;
            self.new_denials.push((id, false));
        }
        false
    }

    /// Notes that the handler awaits something.
    pub(super) fn note_pending(&mut self) {
        for (_, has_awaited) in &mut self.new_denials {
            *has_awaited = true;
        }
    }

    pub(super) fn retry(&mut self, calls: impl IntoIterator<Item = Id>) {
        self.to_retry.extend(calls);
        self.is_needed |= !self.to_retry.is_empty();
    }

    pub(super) fn is_to_retry(&self, call: Id) -> bool {
        self.to_retry.contains(&call)
    }

    pub(super) fn note_retried(&mut self, call: Id) {
        self.to_retry.remove(&call);
        self.revision += 1;
    }
}
