//! Tracks which steps enclose each step or wait (*leaf*).

use std::{collections::BTreeMap, iter};

use super::Log;
use crate::step::history::{Event, Id};

/// The step directly around each leaf that has one. It comes from the stored history, and from the
/// leaves that begin in this run.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    pub(super) outer: BTreeMap<Id, Id>,
}

impl Log {
    /// Notes that a leaf begins inside these steps.
    pub(in crate::features::durable::journal) fn note_inner(
        &mut self,
        name: &str,
        within: &[String],
    ) {
        let Some((outer, further_out)) = within.split_last() else {
            self.nesting.outer.remove(&Id::of(name));
            return;
        };

        self.nesting.outer.insert(Id::of(name), Id::of(outer));
        if !self.has_inner(outer) {
            self.note_inner(outer, further_out);
            self.add(Event::Began, outer, further_out);
        }
    }

    /// Takes pairs of a leaf and the step around it, for the leaves that have no such step yet.
    pub(in crate::features::durable::journal) fn add_outer(
        &mut self,
        pairs: impl IntoIterator<Item = (Id, Id)>,
    ) {
        for (leaf, outer) in pairs {
            self.nesting.outer.entry(leaf).or_insert(outer);
        }
    }

    /// Returns the steps around a leaf, the innermost first.
    pub(in crate::features::durable::journal) fn outer_steps(
        &self,
        leaf: Id,
    ) -> impl Iterator<Item = Id> {
        let outer = |id: &Id| self.nesting.outer.get(id).copied();
        // The length is limited, since a deploy that has swapped two steps may have created a
        // cycle.
        iter::successors(outer(&leaf), outer).take(self.nesting.outer.len())
    }

    /// Returns whether the code of an open step has begun other leaves.
    pub(super) fn has_inner(&self, step: &str) -> bool {
        let last = self.entries.iter().rfind(|entry| entry.name == step);
        last.is_some_and(|entry| entry.event == Event::Began)
    }
}
