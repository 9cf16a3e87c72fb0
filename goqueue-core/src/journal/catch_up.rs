//! Lets a run continue where an earlier one has stopped catching up with the results that came in the job's absence.
//!
//! A later one of those results waits for the steps that follow from an earlier one. The history lists the earlier result like any
//! other, so it also has to say which steps those are.

use super::{
    phase::{Leaf, Phase, Rank},
    state::State,
};
use crate::step::history::CatchUp;

/// The most steps in a [`CatchUp`], so that the history fits into its record.
const MAX_STEPS: usize = 200;

impl State {
    /// Returns what the history has to say, if a missed result may be waiting for its turn.
    pub(super) fn catch_up_to_store(&self) -> Option<CatchUp> {
        let (reached, _) = self.activity.caught_up()?;
        let may_wait = |leaf: &Leaf| match leaf.rank() {
            Some(Rank::Event(stamp, was_missed)) => was_missed && reached < stamp,
            _ => {
                matches!(leaf.phase, Phase::Unchecked)
                    && !leaf.is_live
                    && !self.activity.is_follower(leaf.number)
            }
        };
        let steps = self
            .leaves
            .all()
            .filter(|leaf| !leaf.goal.is_wait() && self.activity.is_follower(leaf.number));
        self.leaves.all().any(may_wait).then(|| CatchUp {
            reached,
            steps: steps.map(|step| step.id).take(MAX_STEPS).collect(),
        })
    }

    /// Takes over what the history says. Called when the run has repeated its events.
    pub(super) fn resume_catch_up(&mut self) {
        if let Some(CatchUp { reached, steps }) = self.log.take_catch_up() {
            let steps = self.leaves.all().filter(|leaf| steps.contains(&leaf.id));
            let steps = Vec::from_iter(steps.map(|step| step.number));
            self.activity
                .note_event(reached, true, self.leaves.last(), &steps);
        }
    }
}
