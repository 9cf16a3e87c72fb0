//! A set of times, stored as the periods that it consists of.

use serde::{Deserialize, Serialize};

/// The most periods. The one that was added or extended longest ago is forgotten first.
const MOST: usize = 32;

/// The first and the last millisecond of each period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Periods(Vec<(u64, u64)>);

impl Periods {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contain(&self, time: u64) -> bool {
        self.0
            .iter()
            .any(|(first, last)| (*first..=*last).contains(&time))
    }

    /// Adds the times from `first` to `last`, if there are any.
    pub(super) fn add(&mut self, mut first: u64, mut last: u64) {
        if last < first {
            return;
        }

        self.0.retain(|other| {
            let is_apart = other.1 + 1 < first || last + 1 < other.0;
            if !is_apart {
                (first, last) = (first.min(other.0), last.max(other.1));
            }
            is_apart
        });
        self.0.push((first, last));
        self.0.drain(..self.0.len().saturating_sub(MOST));
    }

    /// Moves each period.
    pub(super) fn map(&mut self, moved: impl Fn(u64) -> u64) {
        for period in &mut self.0 {
            *period = (moved(period.0), moved(period.1));
        }
    }

    /// Removes the times from `first` to `last`.
    pub(super) fn remove(&mut self, first: u64, last: u64) {
        let rests = |(from, to): (u64, u64)| [(from, to.min(first - 1)), (from.max(last + 1), to)];
        let rests = self
            .0
            .drain(..)
            .flat_map(rests)
            .filter(|(from, to)| from <= to);
        self.0 = rests.collect();
        self.0.drain(..self.0.len().saturating_sub(MOST));
    }
}
