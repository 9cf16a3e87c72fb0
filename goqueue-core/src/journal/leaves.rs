//! Which leaves are open, and what the handler has done with the others in this run.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    task::Waker,
};

use tokio::time::Instant;

use super::phase::{Goal, Leaf, Phase};
use crate::{
    context::Polled,
    step::{Place, history::Id},
};

/// Why the handler has dropped a leaf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Cause {
    /// Another leaf has returned a value.
    Value,
    /// Another leaf has returned an error.
    Error,
    #[default]
    Other,
}

/// How many results the handler has got.
#[derive(Clone, Copy, Debug, Default)]
struct Results {
    all: u32,
    of_waits: u32,
}

/// A leaf that was dropped, and has not begun again.
#[derive(Debug)]
struct Dropped {
    cause: Cause,
    at: Instant,
    /// Whether it is a call whose child is still to be cancelled.
    is_loser: bool,
    /// The number of all results before the leaf began.
    results_at_start: u32,
    /// The number of results of waits before the leaf was dropped.
    waits_at_drop: u32,
}

#[derive(Debug, Default)]
pub(super) struct Leaves {
    open: BTreeMap<String, Box<Leaf>>,
    /// The names that are open or done in this call of the handler.
    used: BTreeSet<String>,
    /// The names that the handler has asked for in any way.
    seen: BTreeSet<String>,
    dropped: BTreeMap<String, Dropped>,
    /// For each key, how many of its first waits have ended.
    ended_waits: BTreeMap<String, u32>,
    /// The highest number of a leaf.
    last: u32,
    results: Results,
    /// What the handler has got since it was last pending.
    cause: Cause,
    /// Rises whenever the handler may have stopped polling a step.
    epoch: u64,
    /// The last epoch in which the steps were woken to find that out.
    probed_in: u64,
}

/// Returns the name of a wait for a key, counted from 1.
fn numbered(base: &str, number: u32) -> String {
    match number {
        1 => base.into(),
        _ => format!("{base}#{number}"),
    }
}

impl Leaves {
    pub(super) fn get(&self, name: &str) -> Option<&Leaf> {
        self.open.get(name).map(|leaf| &**leaf)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Leaf> {
        self.open.get_mut(name).map(|leaf| &mut **leaf)
    }

    pub(super) fn named(&self) -> impl Iterator<Item = (&String, &Leaf)> + Clone {
        self.open.iter().map(|(name, leaf)| (name, &**leaf))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Leaf> + Clone {
        self.open.values().map(|leaf| &**leaf)
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Leaf> {
        self.open.values_mut().map(|leaf| &mut **leaf)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn is_used(&self, name: &str) -> bool {
        self.used.contains(name)
    }

    pub(super) fn count_used(&self) -> usize {
        self.used.len()
    }

    /// Lets the handler try a leaf again that has failed.
    pub(super) fn free(&mut self, name: &str) {
        self.used.remove(name);
    }

    /// Allows each name once more, for another call of the handler.
    pub(super) fn free_all(&mut self) {
        self.used.retain(|name| self.open.contains_key(name));
    }

    pub(super) fn is_seen(&self, name: &str) -> bool {
        self.seen.contains(name)
    }

    pub(super) fn note_seen(&mut self, name: &str) {
        self.seen.insert(name.into());
    }

    pub(super) fn is_dropped(&self, name: &str) -> bool {
        self.dropped.contains_key(name)
    }

    /// Returns the first name that is free for a wait for a key.
    pub(super) fn next_wait(&mut self, base: &str) -> String {
        let is_done = |name: String| self.used.contains(&name) && !self.open.contains_key(&name);
        let ended = self.ended_waits.entry(base.into()).or_default();
        while is_done(numbered(base, *ended + 1)) {
            *ended += 1;
        }
        let mut names = (*ended + 1..).map(|number| numbered(base, number));
        names
            .find(|name| !self.used.contains(name))
            .unwrap_or_default()
    }

    /// Opens a leaf, and returns its number. Its effect has to wait until the log is stored with this `revision`.
    pub(super) fn begin(
        &mut self,
        name: &str,
        goal: Goal,
        within: Vec<String>,
        polled: Polled,
        revision: u32,
    ) -> u32 {
        // A loop around a `select!` keeps the deadline of a signal. A message has a new one in each round.
        let is_renewed = self.dropped.remove(name).is_some_and(|before| match goal {
            Goal::Signal(..) if goal.is_message() => self.results.all > before.results_at_start,
            Goal::Signal(..) => self.results.of_waits > before.waits_at_drop,
            _ => false,
        });
        self.last += 1;
        self.epoch += 1;
        let leaf = Leaf {
            id: Id::of(name),
            goal,
            number: self.last,
            within,
            phase: Phase::Unread,
            began_at: 0,
            child: None,
            polled,
            waker: None,
            polled_in: 0,
            is_listening: false,
            has_turn: false,
            results: self.results.all,
            revision,
            is_renewed,
            is_live: false,
        };
        self.used.insert(name.into());
        self.seen.insert(name.into());
        self.open.insert(name.into(), Box::new(leaf));
        self.last
    }

    /// Closes a leaf whose future is dropped. Returns `None` if it is no longer open.
    pub(super) fn drop_leaf(&mut self, name: &str, number: u32) -> Option<Box<Leaf>> {
        self.get(name).filter(|leaf| leaf.number == number)?;
        let leaf = self.open.remove(name)?;
        self.used.remove(name);
        let dropped = Dropped {
            cause: self.cause,
            at: Instant::now(),
            is_loser: matches!(leaf.goal, Goal::Child),
            results_at_start: leaf.results,
            waits_at_drop: self.results.of_waits,
        };
        self.dropped.insert(name.into(), dropped);
        Some(leaf)
    }

    /// Closes a leaf that is about to return.
    pub(super) fn close(&mut self, name: &str) -> Option<Box<Leaf>> {
        self.open.remove(name)
    }

    pub(super) fn count_result(&mut self, leaf: &Leaf) {
        self.epoch += 1;
        self.results.all += 1;
        self.results.of_waits += u32::from(leaf.goal.is_wait());
    }

    /// Returns whether the handler has got a result since this leaf began.
    pub(super) fn has_result_since(&self, leaf: &Leaf) -> bool {
        leaf.results < self.results.all
    }

    pub(super) fn cause(&self) -> Cause {
        self.cause
    }

    pub(super) fn set_cause(&mut self, cause: Cause) {
        self.cause = cause;
    }

    /// Ends the turns that were given before the last poll of the handler. A leaf that has not taken its turn is in a future that
    /// the handler does not poll at the moment.
    pub(super) fn end_turns(&mut self) {
        for leaf in self.open.values_mut() {
            leaf.is_listening &= !mem::take(&mut leaf.has_turn);
        }
        self.cause = Cause::Other;
    }

    pub(super) fn last(&self) -> u32 {
        self.last
    }

    /// Skips the numbers of the leaves inside a step whose code does not run again.
    pub(super) fn continue_from(&mut self, last: u32) {
        self.last = self.last.max(last);
    }

    pub(super) fn place_of(&self, leaf: &Leaf) -> Place {
        Place {
            number: leaf.number,
            last: self.last,
            within: leaf.within.last().cloned(),
        }
    }

    pub(super) fn set_phase(&mut self, name: &str, phase: Phase) {
        if let Some(leaf) = self.open.get_mut(name) {
            leaf.phase = phase;
        }
    }

    pub(super) fn note_poll(&mut self, name: &str, polled: Polled, waker: &Waker) {
        if let Some(leaf) = self.open.get_mut(name) {
            leaf.polled = polled;
            leaf.polled_in = self.epoch;
            leaf.is_listening = true;
            leaf.waker = (polled != Polled::Directly).then(|| waker.clone());
        }
    }

    /// Returns whether a leaf was polled since the handler has last begun a leaf or got a result.
    pub(super) fn is_polled(&self, leaf: &Leaf) -> bool {
        leaf.polled_in == self.epoch
    }

    /// Wakes these leaves, so that the next poll of the handler shows whether it polls them. Returns false if that is known already.
    pub(super) fn probe(&mut self, names: &[String]) -> bool {
        if names.is_empty() || mem::replace(&mut self.probed_in, self.epoch) == self.epoch {
            return false;
        }
        let leaves = names.iter().filter_map(|name| self.get(name));
        leaves.for_each(Leaf::wake);
        true
    }

    pub(super) fn wakers_outside(&self) -> Vec<Waker> {
        let outside = self.all().filter(|leaf| !leaf.is_inside());
        outside.filter_map(|leaf| leaf.waker.clone()).collect()
    }

    /// Returns the dropped calls whose children are still to be cancelled, with the cause and the time of each drop.
    pub(super) fn losers(&self) -> impl Iterator<Item = (&String, Cause, Instant)> {
        let losers = self.dropped.iter().filter(|(_, one)| one.is_loser);
        losers.map(|(name, one)| (name, one.cause, one.at))
    }

    /// Returns the names of some of the [losers](Self::losers), and leaves their children to the caller.
    pub(super) fn take_losers(&mut self, is_meant: impl Fn(Cause, Instant) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        for (name, dropped) in &mut self.dropped {
            if dropped.is_loser && is_meant(dropped.cause, dropped.at) {
                dropped.is_loser = false;
                names.push(name.clone());
            }
        }
        names
    }
}
