//! Assertions for the invariants at the top of `mod.rs`. Only debug builds make them.

use super::{
    phase::{Leaf, Phase},
    state::State,
};
use crate::step::history::Event;

impl State {
    /// Asserts that these leaves may have the turn now.
    pub(super) fn assert_turns(&self, names: &[String]) {
        for leaf in names.iter().filter_map(|name| self.leaves.get(name)) {
            debug_assert!(names.len() == 1 || leaf.can_begin(), "journal invariant 2");
            debug_assert!(!leaf.is_given_up(), "journal invariant 5");

            let is_broken = matches!(leaf.phase, Phase::Broken(_));
            debug_assert!(self.halt.is_none() || is_broken, "journal invariant 7");

            match self.log.next() {
                _ if !leaf.can_begin() => {}
                None => debug_assert!(self.log.is_saved(leaf.revision), "journal invariant 3"),
                Some(next) => {
                    debug_assert_eq!(next, (Event::Began, leaf.id), "journal invariant 4");
                }
            }
        }
    }

    /// Asserts that the code of a step may pass on its value: it has had its turn, and has no
    /// result yet.
    pub(super) fn assert_first_result(leaf: &Leaf) {
        debug_assert!(matches!(leaf.phase, Phase::Running), "journal invariant 1");
    }
}
