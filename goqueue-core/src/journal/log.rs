//! The events of a run, and those of earlier runs that it has yet to repeat. Together they are the job's next [`History`].

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{idle::LINGER, leaves::Cause, phase::Leaf};
use crate::{
    job::{JobError, JobErrorKind},
    step::{
        MAX_STEPS, Place,
        history::{Event, History, Id},
    },
    store::millis,
    wait::{
        ChildEnd, ChildError,
        failure::{Failed, failure_name},
    },
};

/// How often it is logged that one name was dropped. Each later run has to wait for as many drops.
const MAX_DROPS: usize = 3;
/// The events that a result takes the place of.
const ENDS: &[Event] = &[Event::Result, Event::Failure, Event::Caught, Event::Again];

#[derive(Debug)]
struct Entry {
    event: Event,
    name: String,
    id: Id,
    within: Vec<String>,
    /// Whether a failure or a drop is final. Until then, the next run tries the leaf again.
    is_firm: bool,
    failure: Option<Failure>,
}

impl Entry {
    /// Returns the event for the next run.
    fn stored_event(&self) -> Event {
        match &self.failure {
            _ if self.is_firm => self.event,
            Some(failure) if failure.is_caught => Event::Caught,
            _ => Event::Again,
        }
    }
}

/// An error that the handler has got.
#[derive(Debug)]
struct Failure {
    error: JobError,
    place: Place,
    /// The name of its record, until that is written. A child's failure is in its ending.
    unwritten: Option<String>,
    /// Whether another step has followed, so that a run that is interrupted has to get it again.
    is_caught: bool,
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
    not_before: Option<u64>,
    /// For how long the last run, and this one, have awaited other things than leaves.
    busy_before: Duration,
    busy_for: u64,
    /// Whether a later run could go another way without the events.
    is_needed: bool,
    /// Rises with each change.
    revision: u32,
    /// The last revision that is stored, and its record.
    saved: (u32, History),
}

/// What has to be written for a revision of the log.
pub(super) struct Changes {
    pub(super) revision: u32,
    pub(super) history: Option<History>,
    pub(super) failures: Vec<(String, Failed)>,
}

impl Log {
    pub(super) fn load(&mut self, history: History) {
        for (position, (event, id)) in history.events().enumerate() {
            self.is_needed = true;
            match event {
                Event::Retry => drop(self.to_retry.insert(id)),
                _ => self.expected.push_back((event, id, position)),
            }
        }
        self.not_before = history.not_before;
        self.busy_before = Duration::from_millis(history.busy_for);
        self.saved.1 = history;
    }

    pub(super) fn revision(&self) -> u32 {
        self.revision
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

    pub(super) fn diverge(&mut self) {
        self.has_diverged = true;
        self.expected.retain(|(event, ..)| event.is_result());
    }

    /// Returns the first event that is expected of a leaf, other than its beginning.
    fn expected_end(&self, of: Id) -> Option<(Event, usize)> {
        let end = self
            .expected
            .iter()
            .find(|(event, id, _)| *id == of && *event != Event::Began);
        end.map(|(event, _, position)| (*event, *position))
    }

    /// Returns when an earlier run has got the result of a leaf.
    pub(super) fn position(&self, id: Id) -> Option<usize> {
        let (event, position) = self.expected_end(id)?;
        event.is_result().then_some(position)
    }

    /// Returns the name of the record of the failure that an earlier run has got from a leaf.
    pub(super) fn expected_failure(&self, name: &str, id: Id) -> Option<String> {
        let number = || self.failures.get(name).map_or(1, |count| count + 1);
        self.expected_end(id)
            .is_some_and(|(event, _)| event.is_failure())
            .then(|| failure_name(name, number()))
    }

    /// Removes the first expected event of a leaf that is one of these, and returns it.
    fn repeat(&mut self, of: Id, events: &[Event]) -> Option<Event> {
        let (event, position) = self
            .expected_end(of)
            .filter(|(event, _)| events.contains(event))?;
        let at = self
            .expected
            .partition_point(|(.., other)| *other < position);
        self.expected.remove(at).map(|_| event)
    }

    fn add(
        &mut self,
        event: Event,
        name: &str,
        within: &[String],
        is_firm: bool,
        failure: Option<Failure>,
    ) {
        let (name, id, within) = (name.into(), Id::of(name), within.into());
        self.entries.push(Entry {
            event,
            name,
            id,
            within,
            is_firm,
            failure,
        });
        self.revision += 1;
    }

    /// Notes that a leaf begins inside these steps.
    pub(super) fn note_inner(&mut self, within: &[String]) {
        if let Some((outer, further_out)) = within.split_last() {
            let last = self.entries.iter().rfind(|entry| entry.name == *outer);
            if last.is_none_or(|entry| entry.event != Event::Began) {
                self.note_inner(further_out);
                self.add(Event::Began, outer, further_out, true, None);
            }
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
        self.repeat(leaf.id, ENDS);
        let failure = error.map(|error| Failure {
            error: error.clone(),
            place,
            unwritten: None,
            is_caught: false,
        });
        if leaf.is_inside() || failure.is_some() {
            self.add(Event::Result, name, &leaf.within, true, failure);
        }
    }

    /// Notes that the handler has got an error from a step. It `is_stored` if an earlier run has got it as well.
    pub(super) fn note_failure(
        &mut self,
        name: &str,
        leaf: &Leaf,
        error: &JobError,
        place: Place,
        is_stored: bool,
    ) {
        let is_firm = self.repeat(leaf.id, ENDS) == Some(Event::Failure) && is_stored;
        if self.failures.values().sum::<u32>() as usize >= MAX_STEPS {
            return;
        }
        let number = self.failures.entry(name.into()).or_default();
        *number += 1;
        let unwritten = (!is_stored).then(|| failure_name(name, *number));
        let failure = Failure {
            error: error.clone(),
            place,
            unwritten,
            is_caught: is_stored,
        };
        self.add(Event::Failure, name, &leaf.within, is_firm, Some(failure));
    }

    pub(super) fn note_drop(&mut self, name: &str, leaf: &Leaf, cause: Cause) {
        let is_firm = self.repeat(leaf.id, &[Event::Dropped, Event::Again]) == Some(Event::Dropped);
        // A drop that follows from a result needs no event, since it follows again.
        let earlier = self
            .entries
            .iter()
            .filter(|entry| entry.event == Event::Dropped && entry.id == leaf.id);
        if cause == Cause::Other && earlier.count() < MAX_DROPS {
            self.add(Event::Dropped, name, &leaf.within, is_firm, None);
        }
    }

    /// Notes that several leaves are open, whose order may matter.
    pub(super) fn note_rivals(&mut self) {
        self.is_needed = true;
    }

    /// Notes that something other than a leaf has woken the handler, this long after its start.
    pub(super) fn note_busy(&mut self, time: Duration) {
        // With room for a slower run, and rounded so that it seldom changes.
        let time = (millis(time.min(LINGER)) * 2).next_power_of_two();
        if time > self.busy_for {
            (self.busy_for, self.revision) = (time, self.revision + 1);
        }
    }

    /// Notes that a step begins, whose effect may be due to the failures so far.
    pub(super) fn note_step(&mut self) {
        let open = self.entries.iter_mut().filter(|entry| !entry.is_firm);
        for failure in open
            .filter_map(|entry| entry.failure.as_mut())
            .filter(|failure| !failure.is_caught)
        {
            (failure.is_caught, self.is_needed) = (true, true);
            self.revision += 1;
        }
    }

    /// Makes the drops final, and those failures that the handler has dealt with.
    pub(super) fn confirm(&mut self, is_handled: impl Fn(&JobError) -> bool) {
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_firm) {
            if entry
                .failure
                .as_ref()
                .is_none_or(|failure| is_handled(&failure.error))
            {
                (entry.is_firm, self.is_needed) = (true, true);
                self.revision += 1;
            }
        }
    }

    /// Returns the failures that are not final, and whose errors the handler still has, as a `join!` does until its end.
    pub(super) fn held_failures(&self) -> Vec<(String, JobError)> {
        let open = self.entries.iter().filter(|entry| !entry.is_firm);
        let errors = || {
            self.entries
                .iter()
                .filter_map(|entry| Some(&entry.failure.as_ref()?.error))
        };
        let is_held = |error: &JobError| {
            error.clones() > errors().filter(|own| own.is_clone_of(error)).count()
        };
        let held = open.filter_map(|entry| Some((&entry.name, &entry.failure.as_ref()?.error)));
        let held = Vec::from_iter(held.filter(|(_, error)| is_held(error)));
        Vec::from_iter(
            held.into_iter()
                .map(|(name, error)| (name.clone(), error.clone())),
        )
    }

    /// Has the next run try again the leaf whose error the handler has returned, perhaps inside another one. If the job `dies`,
    /// that includes dead children, also those whose errors nothing has followed. `last` is the highest number of a leaf.
    pub(super) fn note_returned(&mut self, answer: &JobError, dies: bool, last: u32) {
        let errors = || {
            self.entries
                .iter()
                .rev()
                .filter_map(|entry| Some(&entry.failure.as_ref()?.error))
        };
        let is_wrapped = |error: &&JobError| {
            !error.message().is_empty() && answer.message().contains(error.message())
        };
        let returned = errors()
            .find(|error| {
                error
                    .without_context()
                    .is_clone_of(answer.without_context())
            })
            .or_else(|| errors().find(is_wrapped))
            .cloned();
        let mut dead = Vec::new();
        for entry in &mut self.entries {
            let Some(Failure { error, place, .. }) = &entry.failure else {
                continue;
            };
            let is_returned = returned
                .as_ref()
                .is_some_and(|returned| returned.is_clone_of(error));
            if let Some(ChildError {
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
            entry.is_firm &= !(is_returned && entry.event == Event::Failure);
        }
        for failure in self
            .entries
            .iter_mut()
            .filter_map(|entry| entry.failure.as_mut())
        {
            failure.is_caught = false;
        }
        self.retry(dead);
        self.revision += 1;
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

    /// Returns whether all that a later run needs of this revision is stored.
    pub(super) fn is_saved(&self, revision: u32) -> bool {
        self.saved.0 >= revision || !(self.is_needed || self.not_before != self.saved.1.not_before)
    }

    /// `pending` are the waits that a later run has to begin before it gets new results.
    pub(super) fn changes(&self, pending: impl Iterator<Item = Id>) -> Changes {
        let (mut events, mut failures, mut closed) = (Vec::new(), Vec::new(), BTreeSet::new());
        for entry in self.entries.iter().rev().filter(|_| self.is_needed) {
            // A later run skips the code of a step that has ended.
            let is_skipped = entry.within.iter().any(|outer| closed.contains(outer))
                || (entry.event == Event::Began && closed.remove(&entry.name));
            if is_skipped {
                continue;
            }
            let event = entry.stored_event();
            events.push((event, entry.id));
            if !matches!(event, Event::Began | Event::Again) {
                closed.insert(&entry.name);
            }
            if let Some(Failure {
                error,
                place,
                unwritten: Some(name),
                ..
            }) = entry.failure.as_ref().filter(|_| event.is_failure())
            {
                failures.push((name.clone(), Failed::new(error, place.clone())));
            }
        }
        events.reverse();
        events.extend(self.expected.iter().map(|(event, id, _)| (*event, *id)));
        if self.is_needed && self.next().is_none() {
            events.extend(pending.map(|id| (Event::Began, id)));
        }
        let mut history = History::default();
        history.not_before = self.not_before;
        history.busy_for = if self.is_needed { self.busy_for } else { 0 };
        history.set_events(
            self.to_retry
                .iter()
                .map(|id| (Event::Retry, *id))
                .chain(events),
        );
        Changes {
            revision: self.revision,
            history: Some(history).filter(|new| *new != self.saved.1),
            failures,
        }
    }

    pub(super) fn note_saved(
        &mut self,
        Changes {
            revision,
            history,
            failures,
        }: Changes,
    ) {
        self.saved.0 = revision;
        if let Some(history) = history {
            self.saved.1 = history;
        }
        let written = BTreeSet::from_iter(failures.into_iter().map(|(name, _)| name));
        for failure in self
            .entries
            .iter_mut()
            .filter_map(|entry| entry.failure.as_mut())
        {
            failure.unwritten.take_if(|name| written.contains(name));
        }
    }
}

/// Returns whether a job that ends with this error runs again, if it has an attempt left.
pub(super) fn is_retried(error: &JobError, is_last_attempt: bool) -> bool {
    match error.kind() {
        JobErrorKind::Retry | JobErrorKind::RetryIn(_) => !is_last_attempt,
        kind => matches!(kind, JobErrorKind::Snooze(_)),
    }
}
