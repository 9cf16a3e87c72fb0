//! Tracks the steps and waits (*leaves*) of a run: which are open, which have ended, and which the
//! handler has dropped. `mod.rs` defines the terms.
//!
//! A name goes through these states:
//!
//! | the leaf | `open` | `used` | `dropped` |
//! | --- | --- | --- | --- |
//! | has begun (`begin`) | yes | yes | no |
//! | has returned a stored result (`close`) | no | yes | no |
//! | has returned an error that is not stored as its ending (`close`, `free`) | no | no | no |
//! | was dropped (`drop_leaf`) | no | no | yes |
//!
//! The handler may begin any name that is not in `used`. A leaf that begins under the name of a
//! dropped one *continues* it, with the same records.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    task::Waker,
    time::Duration,
};

use tokio::time::Instant;

use super::phase::{Goal, Leaf, Origin, Phase};
use crate::{
    context::Polled,
    step::{Place, history::Id},
};

/// By how much the time of a wait has to change after a result, for the wait to get a new deadline.
const MOVED_BY: Duration = Duration::from_millis(100);
/// Replaces `MOVED_BY` if the handler has got no result in between, and is added to the elapsed
/// time. A handler may compute the time from a coarse clock.
const MOVED_FAR: Duration = Duration::from_secs(1);

/// Why the handler has dropped a leaf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Cause {
    /// Another leaf has returned a value.
    Value,
    /// Another leaf has returned an error.
    Error,
    /// Another await has ended, such as a timer of tokio. A later run cannot derive this drop from
    /// the stored results.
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
    leaf: Box<Leaf>,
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
    /// The names of the leaves that have begun inside each step.
    inner: BTreeMap<String, BTreeSet<String>>,
    /// The names that waits have got when the records were read, by their numbers.
    renamed: BTreeMap<u32, String>,
    /// The highest number of a leaf.
    last: u32,
    results: Results,
    /// What the handler has got since it was last pending.
    cause: Cause,
    /// Rises whenever the handler may have stopped polling a step, which is when it begins a leaf
    /// or gets a result. Each leaf notes the epoch of its last poll.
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

    /// Lets the handler try a leaf again that has failed, and with it the inner leaves. The next
    /// try of `step(outer, || step(a))` would otherwise fail, because it uses the name `a` twice.
    ///
    /// Test: `a_step_with_attempts_may_have_steps_inside_but_no_wait_under_its_timeout`.
    pub(super) fn free(&mut self, name: &str) {
        self.used.remove(name);
        for inner in self.inner.remove(name).into_iter().flatten() {
            if !self.open.contains_key(&inner) {
                self.used.remove(&inner);
                // `ended_waits` may count the name that is free now.
                self.ended_waits.clear();
            }
        }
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

    /// Returns the leaf with this name that was dropped, and has not begun again.
    pub(super) fn dropped(&self, name: &str) -> Option<&Leaf> {
        self.dropped.get(name).map(|one| &*one.leaf)
    }

    /// Returns the waits for signals and messages that the handler has dropped, and has not begun
    /// again.
    pub(super) fn dropped_waits(&self) -> impl Iterator<Item = &String> {
        self.dropped
            .iter()
            .filter(|(_, dropped)| dropped.leaf.origin.is_some())
            .map(|(name, _)| name)
    }

    /// Skips the names of the first waits for a key that have ended, so that
    /// [`free_names`](Self::free_names) need not go through them in each round of a long loop.
    pub(super) fn skip_ended_waits(&mut self, base: &str) {
        let is_done = |name: String| self.used.contains(&name) && !self.open.contains_key(&name);
        let ended = self.ended_waits.entry(base.into()).or_default();
        while is_done(numbered(base, *ended + 1)) {
            *ended += 1;
        }
    }

    /// Returns the names that are free for a wait for a key, in their order.
    pub(super) fn free_names(&self, base: &str) -> impl Iterator<Item = String> {
        let first = self.ended_waits.get(base).map_or(1, |ended| ended + 1);
        let names = (first..).map(move |number| numbered(base, number));
        names.filter(|name| !self.used.contains(name))
    }

    /// Takes out some of the open waits for keys, the oldest first, so that they can get other
    /// names.
    pub(super) fn take_waits(&mut self, is_meant: impl Fn(&str, &Leaf) -> bool) -> Vec<Leaf> {
        let mut waits = Vec::new();
        for (name, leaf) in self.open.extract_if(.., |name, leaf| {
            leaf.origin.is_some() && is_meant(name, leaf)
        }) {
            self.used.remove(&name);
            waits.push(*leaf);
        }

        waits.sort_by_key(|leaf| leaf.number);
        waits
    }

    /// Opens a leaf from [`take_waits`](Self::take_waits) again.
    pub(super) fn put_back(&mut self, name: String, mut leaf: Leaf) {
        leaf.id = Id::of(&name);
        self.renamed.insert(leaf.number, name.clone());
        self.insert(name, Box::new(leaf));
    }

    /// Returns the name of a leaf, if that may have changed since it began.
    pub(super) fn new_name(&self, number: u32) -> Option<String> {
        self.renamed.get(&number).cloned()
    }

    fn insert(&mut self, name: String, leaf: Box<Leaf>) {
        for outer in &leaf.within {
            let inner = self.inner.entry(outer.clone()).or_default();
            inner.insert(name.clone());
        }

        self.used.insert(name.clone());
        self.seen.insert(name.clone());
        self.open.insert(name, leaf);
    }

    /// Returns whether a wait that begins again needs a new deadline.
    ///
    /// In a loop around a `select!`, a sleep or a wait for a signal keeps its deadline unless the
    /// handler gives another time. A wait for a message gets a new deadline in each round.
    fn is_renewed(&self, before: &Dropped, goal: &Goal) -> bool {
        let has_result = self.has_result_since(&before.leaf);
        let change = goal.time().zip(before.leaf.goal.time());
        let is_moved = change.is_some_and(|(new, old)| {
            if has_result {
                // The result may have moved the time:
                //
                //     loop { select! { cx.sleep_until(time), time = cx.receive(key) } }
                //
                // Test: `an_alarm_that_is_moved_rings_at_its_new_time`.
                new.abs_diff(old) > MOVED_BY
            } else {
                // A loop around a timer may pass the time that is left, which shrinks by the
                // elapsed time and means the same deadline. Only a larger change is a new one.
                // Test: `a_sleep_that_a_timer_has_dropped_may_begin_again_with_another_time`.
                new.abs_diff(old) > MOVED_FAR + before.leaf.opened_at.elapsed()
            }
        });

        if is_moved {
            return true;
        }

        match goal {
            // Test: `each_round_of_a_loop_has_the_whole_timeout`.
            Goal::Signal(..) if goal.is_message() => has_result,
            // In `loop { select! { wait(a), step(poll) } }`, `a` has to time out in the end.
            // Test: `a_wait_that_loses_to_a_step_keeps_its_deadline_on_the_same_line`.
            //
            // If another wait has ended since the drop, days may have passed. That is a new wait.
            // Test: `the_same_call_of_wait_for_gets_a_new_deadline_after_another_wait`.
            Goal::Signal(..) => self.results.of_waits > before.waits_at_drop,
            _ => false,
        }
    }

    /// Opens a leaf, and returns its number. Its effect has to wait until the log is stored with
    /// this `revision`.
    pub(super) fn begin(
        &mut self,
        name: &str,
        goal: Goal,
        within: Vec<String>,
        polled: Polled,
        revision: u32,
    ) -> u32 {
        let before = self.dropped.remove(name);
        let is_continued = before.is_some();
        let is_renewed = before.is_some_and(|before| self.is_renewed(&before, &goal));

        self.last += 1;
        self.epoch += 1;
        let leaf = Leaf {
            id: Id::of(name),
            goal,
            number: self.last,
            within,
            phase: Phase::Unread,
            began_at: 0,
            opened_at: Instant::now(),
            origin: None,
            has_rival: false,
            branch: None,
            child: None,
            polled,
            waker: None,
            polled_in: 0,
            is_listening: false,
            is_probed: false,
            has_turn: false,
            was_held: false,
            is_overdue: false,
            results: self.results.all,
            revision,
            is_renewed,
            is_continued,
            is_live: false,
        };

        self.insert(name.into(), Box::new(leaf));
        self.last
    }

    /// Marks a leaf that has just begun as a wait for a key. If other waits for that key are open,
    /// they all become rivals.
    pub(super) fn set_origin(&mut self, name: &str, origin: Origin, is_renewed: bool) {
        // The leaf itself has no origin yet, so it is not its own rival.
        let mut has_rival = false;
        for other in self.all_mut() {
            if let Some(of_other) = &other.origin
                && of_other.base == origin.base
            {
                other.has_rival = true;
                has_rival = true;
            }
        }

        if let Some(leaf) = self.get_mut(name) {
            leaf.origin = Some(origin);
            leaf.has_rival = has_rival;
            leaf.is_renewed |= is_renewed;
        }
    }

    /// Closes a leaf whose future is dropped. Returns `None` if it is no longer open.
    pub(super) fn drop_leaf(&mut self, name: &str, number: u32) -> Option<&Leaf> {
        // The future of a failed leaf may be dropped after the next try has taken its name.
        self.get(name).filter(|leaf| leaf.number == number)?;
        let mut leaf = self.open.remove(name)?;
        self.used.remove(name);

        // The leaf is only kept for comparison with a later leaf of the same name, so free its
        // large fields. `Log::note_drop` still reads the three phases that are kept.
        leaf.waker = None;
        leaf.child = None;
        if !matches!(leaf.phase, Phase::Unread | Phase::Running | Phase::Storing) {
            leaf.phase = Phase::New;
        }

        let dropped = Dropped {
            cause: self.cause,
            at: Instant::now(),
            is_loser: matches!(leaf.goal, Goal::Child),
            leaf,
            waits_at_drop: self.results.of_waits,
        };
        self.dropped.insert(name.into(), dropped);
        self.dropped(name)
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

    /// Ends the turns that were given before the last poll of the handler. A leaf that has not
    /// taken its turn is in a future that the handler does not poll at the moment.
    pub(super) fn end_turns(&mut self) {
        for leaf in self.open.values_mut() {
            if mem::take(&mut leaf.has_turn) {
                // The leaf gets no further turn until it is polled. Otherwise the conductor would
                // offer it this one for ever.
                // Test: `a_worker_that_stops_finishes_the_steps_of_a_stream`.
                leaf.is_listening = false;
                // Test: `a_signal_that_comes_during_a_step_keeps_its_place_in_a_stream`.
                leaf.is_overdue = matches!(leaf.phase, Phase::Ready(..));
            }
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

            // A clone of the handler's own waker would count as an other await. The conductor polls
            // the handler anyway.
            leaf.waker = match polled {
                Polled::Directly => None,
                Polled::InSet | Polled::Outside => Some(waker.clone()),
            };
        }
    }

    /// Returns whether a leaf was polled since the handler has last begun a leaf or got a result.
    pub(super) fn is_polled(&self, leaf: &Leaf) -> bool {
        leaf.polled_in == self.epoch
    }

    /// Wakes these leaves, so that the next poll of the handler shows whether it polls them.
    /// Returns false if that is known already.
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

    /// Returns the dropped calls whose children are still to be cancelled, with the cause and the
    /// time of each drop.
    pub(super) fn losers(&self) -> impl Iterator<Item = (&String, Cause, Instant)> {
        let losers = self.dropped.iter().filter(|(_, one)| one.is_loser);
        losers.map(|(name, one)| (name, one.cause, one.at))
    }

    /// Returns the names of some of the [losers](Self::losers), and leaves their children to the
    /// caller.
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

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Lets a sleep lose after a minute, and returns whether it gets a new deadline when it begins
    /// again with this time.
    async fn is_renewed(time: Duration, loses_to_leaf: bool) -> bool {
        let mut leaves = Leaves::default();
        let begin = |leaves: &mut Leaves, name, goal| {
            leaves.begin(name, goal, Vec::new(), Polled::Directly, 0)
        };

        let number = begin(&mut leaves, "alarm", Goal::Sleep(HOUR));
        advance(HOUR / 60).await;

        if loses_to_leaf {
            begin(&mut leaves, "other", Goal::Step);
            let other = leaves.close("other").unwrap();
            leaves.count_result(&other);
        }

        leaves.drop_leaf("alarm", number).unwrap();
        begin(&mut leaves, "alarm", Goal::Sleep(time));
        leaves.get("alarm").unwrap().is_renewed
    }

    #[tokio::test(start_paused = true)]
    async fn a_sleep_that_begins_again_keeps_its_deadline_unless_its_time_has_changed() {
        for loses_to_leaf in [false, true] {
            assert!(!is_renewed(HOUR, loses_to_leaf).await);
            assert!(is_renewed(HOUR * 2, loses_to_leaf).await);
        }

        // A loop around a timer that passes the time that is left would otherwise write in each
        // round.
        assert!(!is_renewed(HOUR - HOUR / 60, false).await);
    }
}
