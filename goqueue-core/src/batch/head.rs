//! The main record of a batch or workflow. One conditional write of it ends the batch and releases its callbacks.

use serde::{Deserialize, Serialize};

use super::{
    BatchId, BatchState,
    marks::{Counts, Mark, Marks},
};

/// The first dependents are the callbacks. The jobs of a workflow follow.
pub(crate) const ON_FIRST_FAILURE: usize = 0;
pub(crate) const ON_SUCCESS: usize = 1;
pub(crate) const ON_END: usize = 2;
pub(crate) const CALLBACKS: usize = 3;

/// How long a cancelled batch waits for its members, in milliseconds. Running ones are stopped by then.
pub(super) const CANCEL_WAIT: u64 = 5_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    #[default]
    Batch,
    Workflow,
}

impl Kind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Batch => "batch",
            Self::Workflow => "workflow",
        }
    }
}

/// Times and durations are in milliseconds, by the clock of the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) deadline: u64,
    pub(crate) keep: u64,
    /// The workflow and its job that has fanned out into this batch. That job is member 0.
    pub(crate) parent: Option<(BatchId, usize)>,
    pub(crate) state: BatchState,
    pub(crate) created_at: u64,
    pub(crate) changed_at: u64,
    pub(crate) cancelled_at: Option<u64>,
    pub(crate) ended_at: Option<u64>,
    /// The number of the creator's members.
    pub(crate) initial: u64,
    /// Whether the creator has pushed all of them.
    pub(crate) is_sealed: bool,
    /// How many numbers members have taken for further members. Some may be unused.
    pub(crate) added: u64,
    pub(crate) has_failure: bool,
    pub(crate) dependents: Marks,
    /// A token of each caller that has released dependents and not pushed them yet.
    pub(crate) senders: Vec<u64>,
}

impl Head {
    /// Returns whether the state can no longer change.
    pub(super) fn is_final(&self) -> bool {
        matches!(self.state, BatchState::Succeeded | BatchState::Cancelled)
    }

    /// Only the latest senders are kept, so that the record stays small while pushes fail.
    pub(super) fn add_sender(&mut self, token: u64) {
        const MAX_SENDERS: usize = 500;
        self.senders.push(token);
        self.senders
            .drain(..self.senders.len().saturating_sub(MAX_SENDERS));
    }

    /// Sets the state and releases callbacks. `ended` has the counts if no job is pending.
    pub(super) fn conclude(&mut self, ended: Option<Counts>, now: u64) {
        self.state = match (ended, self.cancelled_at) {
            _ if self.is_final() => self.state,
            (Some(_), Some(_)) => BatchState::Cancelled,
            (None, Some(at)) if now >= at + CANCEL_WAIT => BatchState::Cancelled,
            (Some(counts), None) if counts.succeeded == counts.total() => BatchState::Succeeded,
            (Some(_), None) => BatchState::Failed,
            (None, None) if self.state == BatchState::Expired => BatchState::Expired,
            (None, _) => BatchState::Running,
        };
        for (callback, is_due) in [
            (ON_FIRST_FAILURE, self.has_failure),
            (ON_SUCCESS, self.state == BatchState::Succeeded),
            (ON_END, self.state != BatchState::Running),
        ] {
            if is_due {
                self.dependents
                    .change(callback, Mark::Unset, Mark::Released);
            }
        }
    }
}
