//! The running steps that a handler has dropped, while nothing has followed from that.
//!
//! Such a *recent* drop is stored at once, since the handler may be busy for long before its next
//! effect. But the step is not given up, since the cause of the drop, such as a shutdown of the
//! application, may not recur. So a later run holds only that step back, and lets it run if the
//! handler does not drop it in time. After a failure of the job, the step runs again at once.

use std::collections::BTreeSet;

use super::{Entry, Log, Standing};
use crate::step::history::{Event, Id};

impl Entry {
    pub(super) fn is_recent_drop(&self) -> bool {
        self.is_recent && self.standing == Standing::Tentative
    }
}

impl Log {
    /// Returns the steps that the next run has to hold back.
    pub(super) fn recent_drops(&self) -> BTreeSet<Id> {
        let own = self.entries.iter().filter(|entry| entry.is_recent_drop());
        let earlier = self.drops.recent.iter().copied();
        own.map(|entry| entry.id).chain(earlier).collect()
    }

    pub(in crate::features::durable::journal) fn saved_recent_drops(&self) -> BTreeSet<Id> {
        self.saved
            .history
            .with(|event| event == Event::Recent)
            .collect()
    }

    /// Returns whether a recent drop, or the last failure of a step, is to be stored. There is only
    /// one try, since no effect waits for it.
    pub(in crate::features::durable::journal) fn has_new_end(&self) -> bool {
        (self.drops.has_new_drop && self.recent_drops() != self.saved_recent_drops())
            || (self.saved.has_new_failure && !self.is_saved(self.revision))
    }

    pub(in crate::features::durable::journal) fn note_try_to_store(&mut self) {
        self.drops.has_new_drop = false;
        self.saved.has_new_failure = false;
    }

    /// Returns whether this run has to hold a step back.
    pub(in crate::features::durable::journal) fn holds_back(&self, step: Id) -> bool {
        self.drops.recent.contains(&step)
    }

    /// Forgets the recent drops of some steps, which then run again.
    pub(in crate::features::durable::journal) fn forget_recent_drops(
        &mut self,
        is_meant: impl Fn(Id) -> bool,
    ) {
        self.drops.recent.retain(|id| !is_meant(*id));
        for entry in &mut self.entries {
            entry.is_recent &= !is_meant(entry.id);
        }
    }
}
