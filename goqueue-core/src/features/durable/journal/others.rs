//! Keeps results from overtaking the other things that a handler awaits, such as timers of tokio.
//!
//! `others` is the number of those awaits. A *set* is a combinator with its own wakers, such as
//! `FuturesUnordered`. `mod.rs` defines the other terms.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    idle::LINGER,
    phase::{Leaf, Rank},
    state::State,
};
use crate::{context::Polled, step::history::Id};

impl State {
    /// Notes that the handler was woken from outside, this long after its start.
    pub(super) fn note_wake(&mut self, time: Duration) {
        // In a set, the wake has most likely come from a step that is running.
        if self
            .running_steps()
            .any(|leaf| leaf.polled == Polled::InSet)
        {
            return;
        }

        self.log.note_busy(time);

        // While a step is running, the wake may come from its code, which a later run skips.
        if self.running_steps().next().is_none()
            && !self.leaves.is_empty()
            && let Some(active_at) = self.activity.last()
        {
            self.log.note_other_await(active_at.elapsed());
        }
    }

    /// A set such as `FuturesUnordered` hides what its futures await, and counts as one of the
    /// `others` while the handler polls it.
    fn has_set(&self) -> bool {
        self.leaves.all().any(|leaf| leaf.polled == Polled::InSet)
    }

    /// Returns whether the handler has begun to await something since its last result, which the
    /// result of this leaf could overtake.
    pub(super) fn has_new_await(&self, name: &str, others: usize) -> bool {
        // A new set of leaves does not count as a new await. A leaf in a stream that the handler no
        // longer polls cannot overtake a new await.
        let is_in_new_set =
            |leaf: &Leaf| leaf.polled == Polled::InSet && !self.leaves.has_result_since(leaf);
        let is_polled = |leaf| self.leaves.is_polled(leaf);

        self.activity.awaits_more(others)
            || (self.activity.awaits_instead(others)
                && self.leaves.get(name).is_some_and(is_polled)
                && !self.leaves.all().any(is_in_new_set))
    }

    /// Called when the job is about to be suspended. A pause is only safe if the handler awaits
    /// nothing but waits. A set may hide a timer, so it must have kept its waits for longer than
    /// any pause.
    pub(super) fn add_pause(&mut self, others: usize) {
        let has_set = self.has_set();
        let has_lingered = self
            .activity
            .last()
            .is_some_and(|at| at.elapsed() >= LINGER);

        if self.leaves.all().all(Leaf::is_waiting)
            && others == usize::from(has_set)
            && (has_lingered || !has_set)
        {
            self.log.add_pause(has_set);
        }
    }

    /// Returns until when the run waits at a pause of its history. The timeout of the job starts
    /// again afterwards.
    pub(super) fn pause(&mut self, id: Id, others: usize) -> Option<Instant> {
        let until = self.log.repeat_pause(id, others > 0 || self.has_set())?;
        self.activity.linger();
        Some(until)
    }

    /// Returns until when results that came in the job's absence wait for the other things that the
    /// handler awaits again. Those awaits had ended in the last run, and would now let a later
    /// result overtake an earlier one.
    pub(super) fn still_busy(&mut self, others: usize) -> Option<Instant> {
        if self.log.busy_before().is_zero() || (others == 0 && !self.has_set()) {
            return None;
        }

        let missed = self
            .leaves
            .all()
            .filter(|leaf| matches!(leaf.rank(), Some(Rank::Event(_, true))));
        let missed = Vec::from_iter(missed);

        // An overdue result was there before the handler began to await those things, so it goes
        // first.
        if missed.len() < 2 || missed.iter().any(|leaf| leaf.is_overdue) {
            return None;
        }

        let time = self.log.busy_before().min(LINGER);
        self.activity
            .hold_results(time.saturating_sub(self.log.paused()))
    }
}
