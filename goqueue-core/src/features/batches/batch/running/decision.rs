//! Decides what follows from a change of a head, and whether a job starts.
//! This code makes no calls to the backend. `records/mod.rs` explains the terms.

use crate::{
    batch::{
        BatchState,
        records::{
            head::{Head, Kind},
            marks::{Counts, Mark},
        },
    },
    dead_letter::DeadReason,
    job::membership::Role,
    worker::Decision,
};

/// Who changes a head.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) token: u64,
    /// Whether it also pushes what others have released.
    pub(super) repairs: bool,
}

/// What the caller has to do beside writing the head.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Effects {
    /// The dependents to push.
    pub(super) released: Vec<usize>,
    /// Whether to set a timer first, since there may be no other job left that advances the batch.
    pub(super) needs_timer: bool,
    pub(super) has_ended: bool,
}

impl Head {
    /// Completes a change of `before`. `ended` has the counts of the jobs if none is pending.
    pub(super) fn follow(
        &mut self,
        before: &Self,
        ended: Option<Counts>,
        caller: Caller,
        now: u64,
    ) -> Effects {
        self.conclude(ended, now);

        let mut released = self.dependents.positions(Mark::Released);
        let is_new = |at: &usize| before.dependents.get(*at) != Mark::Released;
        if released.is_empty() {
            self.senders.clear();
        } else if released.iter().any(is_new) {
            self.add_sender(caller.token);
        }

        let is_batch = self.kind == Kind::Batch;
        // Another caller has released dependents because of the end that this caller recorded. That
        // caller may have no job left that would be delivered again.
        let leaves_others =
            !caller.repairs && !released.iter().all(is_new) && (is_batch || self == before);
        // The last member may fail before this write, and then finds nothing to change.
        let is_reopened =
            is_batch && (before.state, self.state) == (BatchState::Failed, BatchState::Running);

        released.retain(|at| caller.repairs || is_new(at));
        self.has_copies |= !released.iter().all(is_new);

        if self != before {
            self.changed_at = now;
        }
        let has_new_state = self.state != before.state;
        if has_new_state {
            self.ended_at = (self.state != BatchState::Running).then_some(now);
        }

        Effects {
            released,
            needs_timer: leaves_others || is_reopened,
            has_ended: has_new_state && self.ended_at.is_some(),
        }
    }

    /// Returns how a job with this mark is settled without a run, if it is.
    pub(super) fn refusal(&self, role: Role, mark: Mark) -> Option<Decision> {
        match (mark, self.cancels(role)) {
            (Mark::Succeeded, _) => Some(Decision::succeeded()),
            // Its dead letter was requeued, and must not be lost.
            (Mark::Dead, true) => Some(Decision::dead(
                DeadReason::Permanent,
                "the job was not run again: its batch or workflow is cancelled",
            )),
            (Mark::Void, _) if self.parent.is_some() => Some(Decision::cancelled()),
            (Mark::Cancelled, _) | (_, true) => Some(Decision::cancelled()),
            // A dead one runs, since its dead letter may have been requeued.
            (_, false) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::records::{head::ON_SUCCESS, marks::Marks};

    #[test]
    fn only_the_caller_that_releases_a_callback_or_repairs_pushes_it() {
        let mut head = Head {
            is_sealed: true,
            dependents: Marks(vec![Mark::Void; 3]),
            ..Head::default()
        };
        head.dependents.0[ON_SUCCESS] = Mark::Unset;

        let mut follow = |token, repairs| {
            let before = head.clone();
            let caller = Caller { token, repairs };
            let effects = head.follow(&before, Some(Counts::default()), caller, 7);
            (effects.released, effects.needs_timer, effects.has_ended)
        };

        assert_eq!(follow(1, false), (vec![ON_SUCCESS], false, true));
        assert_eq!(follow(2, false), (vec![], true, false));
        assert_eq!(follow(3, true), (vec![ON_SUCCESS], false, false));
        assert_eq!((head.ended_at, head.has_copies), (Some(7), true));
    }
}
