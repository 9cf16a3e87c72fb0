//! Turns the log into records.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use super::{Log, denials::denials_in, drops::KEPT_DROPS, failures::Failure};
use crate::{
    step::history::{CatchUp, Event, History, Id},
    wait::failure::Failed,
};

/// Records of failures, with their names.
type Failures = Vec<(String, Failed)>;

/// What the store has of the log.
#[derive(Debug, Default)]
pub(super) struct Saved {
    /// The last revision that is stored, and its record.
    revision: u32,
    pub(super) history: History,
    /// A revision that is to be stored even if no effect waits for it.
    pub(super) urgent: u32,
    /// Whether a step has used up its own attempts since the last try to store the log.
    pub(super) has_new_failure: bool,
}

/// What has to be written for a revision of the log.
pub(in crate::features::durable::journal) struct Changes {
    revision: u32,
    pub(in crate::features::durable::journal) history: Option<History>,
    pub(in crate::features::durable::journal) failures: Failures,
}

impl Log {
    /// Returns whether all that a later run needs of this revision is stored.
    pub(in crate::features::durable::journal) fn is_saved(&self, revision: u32) -> bool {
        let history = &self.saved.history;
        let is_needed = || {
            self.is_needed
                || self.retries.not_before != history.not_before
                || self.denials.with_those_of(&self.saved.history) != denials_in(history)
                || self.recent_drops() != self.saved_recent_drops()
        };

        self.saved.revision >= revision || !is_needed()
    }

    /// Returns the events of this run that a later one can repeat, and the records of its failures
    /// that are still to be written.
    fn own_events(&self) -> (Vec<(Event, Id)>, Failures) {
        let mut events = Vec::new();
        let mut failures = Vec::new();
        // The steps that have ended, and for each whether it may run again. The loop goes
        // backwards, so it meets the end of an outer step, then its inner leaves, and then its
        // `Began`.
        let mut closed = BTreeMap::<&String, bool>::new();

        for entry in self.entries.iter().rev() {
            let event = entry.stored_event();
            // A later run skips the code of a step that has ended. If it tries that step again, it
            // needs the drops inside.
            let skips = |outer| {
                let may_run = closed.get(outer);
                may_run.is_some_and(|may_run| !(*may_run && entry.is_effect && event.is_drop()))
            };
            if entry.is_recent_drop()
                || entry.within.iter().any(skips)
                || (entry.event == Event::Began && closed.remove(&entry.name).is_some())
            {
                continue;
            }

            events.push((event, entry.id));
            if !matches!(event, Event::Began | Event::Again) {
                closed.insert(&entry.name, matches!(event, Event::Caught | Event::Held));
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
        (events, failures)
    }

    /// Returns the records to write for the current revision. `pending` are the waits, and `open`
    /// the steps, that a later run has to come to before it gets new results.
    pub(in crate::features::durable::journal) fn changes(
        &self,
        pending: &[Id],
        open: &[Id],
        catch_up: Option<CatchUp>,
        restarts: u32,
    ) -> Changes {
        let (mut events, failures) = if self.is_needed {
            self.own_events()
        } else {
            Default::default()
        };

        // Each later run has to wait for the stored drops, so keep only the first drops of each
        // pending wait.
        // Test: `a_resumed_loop_around_a_timer_is_suspended_and_repeats_few_rounds`.
        let mut drops = BTreeMap::from_iter(pending.iter().map(|id| (*id, 0)));
        events.retain(|(event, id)| {
            let count = drops.get_mut(id).filter(|_| event.is_drop());
            count.is_none_or(|count| {
                *count += 1;
                *count <= KEPT_DROPS
            })
        });

        // The events that this run has not come to stay for the next one.
        events.extend(self.expected.iter().map(|(event, id, _)| (*event, *id)));

        // A later run has to come to the open leaves before it gets a new result. Otherwise a
        // missed `b` would win in `select! { { sleep(1s); wait(a) }, wait(b) }` while the timer
        // runs, and likewise with a step in the place of `a`.
        // Test: `a_missed_signal_waits_until_the_run_has_come_to_all_pending_waits`.
        // Test: `a_signal_does_not_overtake_the_timer_that_has_begun_an_inner_step`.
        if self.is_needed && self.next().is_none() {
            events.extend(pending.iter().map(|id| (Event::Began, *id)));
            events.extend(open.iter().map(|id| (Event::Open, *id)));
        }
        let recent = self.recent_drops().into_iter();
        events.extend(recent.map(|id| (Event::Recent, id)));

        let has = |is_it: fn(Event) -> bool| events.iter().any(|(event, _)| is_it(*event));
        let mut history = History::default();
        history.not_before = self.retries.not_before;

        // This run may end before it has come as far as the earlier ones.
        let busy_for = self.pauses.busy_for.max(self.saved.history.busy_for);
        history.busy_for = if self.is_needed { busy_for } else { 0 };
        history.dropped_after = self
            .drops
            .dropped_after
            .filter(|_| has(|one| one.is_drop() || one == Event::Recent));

        history.retries = self.retries.count;
        history.catch_up = self
            .catch_up
            .clone()
            .or(catch_up.filter(|_| self.is_needed));
        history.step_retry =
            (self.retries.of_steps.clone()).filter(|_| has(|one| one == Event::Held));
        history.kept_error.clone_from(&self.retries.kept_error);

        // A death only matters if the next run would try something again.
        let is_for_retry = has(|one| one == Event::Again) || !self.retries.dead_children.is_empty();
        history.death = self.retries.death.clone().filter(|_| is_for_retry);

        let inner = events
            .iter()
            .flat_map(|(_, id)| self.outer_steps(*id).chain([*id]));
        let outer =
            BTreeMap::from_iter(inner.filter_map(|id| Some((id, *self.nesting.outer.get(&id)?))));

        let retries = self
            .retries
            .dead_children
            .iter()
            .map(|id| (Event::Retry, *id));
        let denials = self.denials.with_those_of(&self.saved.history).into_iter();
        let denials = denials.flat_map(|(id, count)| iter::repeat_n((Event::Denied, id), count));
        let lost = self.drops.lost.iter().filter(|_| self.is_needed);
        let lost = lost.map(|id| (Event::Lost, *id));
        history.set_events(retries.chain(events).chain(denials).chain(lost));
        history.set_outer(outer);

        // A job that needs no history gets no record, even after it has started afresh.
        if history != History::default() || self.saved.history != History::default() {
            history.restarts = restarts;
        }

        Changes {
            revision: self.revision,
            history: Some(history).filter(|new| *new != self.saved.history),
            failures,
        }
    }

    pub(in crate::features::durable::journal) fn note_saved(&mut self, changes: Changes) {
        self.saved.revision = changes.revision;
        if let Some(history) = changes.history {
            self.saved.history = history;
        }

        let written = BTreeSet::from_iter(changes.failures.into_iter().map(|(name, _)| name));
        let entries = self.entries.iter_mut();
        for failure in entries.filter_map(|entry| entry.failure.as_mut()) {
            failure.unwritten.take_if(|name| written.contains(name));
        }
    }
}
