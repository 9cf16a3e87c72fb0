//! The main record of a batch or workflow. One conditional write of it ends the batch and releases
//! its callbacks. `mod.rs` explains the terms.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    kinds,
    marks::{Counts, Mark, Marks},
    runs::Rerun,
    shape::Shape,
};
pub(crate) use crate::job::membership::CALLBACKS;
use crate::{
    batch::{
        BatchId, BatchState,
        creation::{defaults::Defaults, definition::StoredJob},
        end::wake::Caller,
        running::packed_retry::Retry,
    },
    job::{JobId, QueueName, is_zero, membership::Role},
    queue::{Form, Prepared},
    store::RecordKind,
};

/// The positions of the callbacks among the dependents.
pub(crate) const ON_FIRST_FAILURE: usize = 0;
pub(crate) const ON_SUCCESS: usize = 1;
pub(crate) const ON_END: usize = 2;

/// Longer waits count as ten years, so that expiries stay within what stores accept.
const LONGEST_WAIT: u64 = 10 * 365 * 24 * 3_600_000;

/// How long a cancelled batch waits for its members, in milliseconds. Running ones are stopped by
/// then.
pub(crate) const CANCEL_WAIT: u64 = 5_000;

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

    /// Returns the kind of the records that list all batches, or all workflows.
    pub(crate) fn listed(self) -> RecordKind {
        match self {
            Self::Batch => kinds::LISTED_BATCH,
            Self::Workflow => kinds::LISTED_WORKFLOW,
        }
    }
}

/// Times and durations are in milliseconds, by the clock of the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// The [`patience`](Self::patience) plus the longest planned wait. The expiry of chosen copies
    /// and of errors follows from it, so that they last through such a wait.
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// For a batch with a key, the labels of the codecs of its first creator. Later ones hash their
    /// payloads with the same.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) hashed_with: String,
    /// The deadline that was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) patience: Option<u64>,
    /// The end of the last planned wait.
    #[serde(default)]
    pub(crate) waits_until: u64,
    /// Whether a queue of its jobs was paused at the last check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_paused: bool,
    /// The queues of its jobs, if they are known and few enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) queues: Option<BTreeSet<QueueName>>,
    /// Whether a job has a unique or ordering key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_keys: bool,
    /// Whether a job of this workflow has fanned out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_fans: bool,
    /// Whether a push may have been repeated, or its job cancelled while it was under way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_copies: bool,
    /// Whether the members of a `BatchStart` are known to have been pushed once. They then need no
    /// choice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unpacked_once: bool,
    /// Whether its creator was told that it will start, although no job may have been pushed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_accepted: bool,
    /// How many callbacks an old batch has dropped as duplicates. Their marks are those of
    /// callbacks that were not set.
    #[serde(default)]
    pub(crate) duplicate_callbacks: u64,
    /// The dependencies of a workflow, if they are known and short enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shape: Option<Shape>,
    /// The number of jobs once all have succeeded. Without it, they are counted from the pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) succeeded: Option<u64>,
    /// The tags, which its jobs inherit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tags: Vec<String>,
    /// Whether its deletion has begun. The marks of its members may be gone, and must not be
    /// counted again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deleted: bool,
    /// Whether `erase` has deleted its data. The head only remains so that a job which is delivered
    /// again does not run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_erased: bool,
    /// The members on which an old batch relies for the work of its own duplicates. They also run
    /// if the creation of this batch fails.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) spared: BTreeSet<u64>,
    /// The `BatchStart` that has created it. If that job came again after the deletion, it would do
    /// so a second time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unpacked_by: Option<(QueueName, JobId)>,
    /// The other packed jobs that wait for its end, because they have joined it. On a backend
    /// without lookups this also has the job that has created it, and each is removed at its end.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) awaited_by: BTreeSet<(QueueName, JobId)>,
    /// What waits for the packed job that has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) caller: Option<Caller>,
    /// What that packed job does after a failure. Without a value, it ends as dead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) retry: Option<Retry>,
    /// The options of that packed job, for the members that are added later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) defaults: Option<Box<Defaults>>,
    /// The forms of the types of added members.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) forms: BTreeSet<Form>,
    /// In a fan-out, why its outputs are wrong: one of the words in `outputs.rs`, or the copy key of
    /// a part that an old fan-out has dropped as a duplicate. Such a key does not count once its
    /// part is added.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) displaced: BTreeSet<String>,
    /// In a fan-out, whether parts were added a second time. Their numbers are then not their order,
    /// and some may no longer count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_added_again: bool,
    /// How often the workflow was rerun. In a fan-out, the number of the rerun that it belongs to.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) run: u32,
    /// The last rerun of the workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rerun: Option<Box<Rerun>>,
    /// The tokens of the last repairs of many workflows that have changed this one, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) repaired_by: Vec<u64>,
    /// In a cancelled workflow, whether the jobs that were never released have got their outcomes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_ended_unpushed: bool,
}

impl Head {
    pub(crate) fn note_repair(&mut self, token: u64) {
        const REMEMBERED: usize = 8;

        self.repaired_by.push(token);
        let forgotten = self.repaired_by.len().saturating_sub(REMEMBERED);
        self.repaired_by.drain(..forgotten);
    }

    /// Returns for how long the batch may make no progress.
    pub(crate) fn patience(&self) -> u64 {
        self.patience.unwrap_or(self.deadline)
    }

    pub(crate) fn wait_until(&mut self, time: u64) {
        let time = time.min(self.changed_at + LONGEST_WAIT);
        if time > self.waits_until {
            let patience = self.patience();
            let wait = time.saturating_sub(self.changed_at);
            (self.patience, self.waits_until) = (Some(patience), time);
            self.deadline = self.deadline.max(patience.saturating_add(wait));
        }
    }

    pub(crate) fn note_jobs(&mut self, jobs: &[Prepared]) {
        for Prepared { job, .. } in jobs {
            self.note_job(
                &job.queue,
                job.unique.is_some() || job.ordering_key.is_some(),
            );
        }
    }

    pub(crate) fn note_stored(&mut self, job: &StoredJob) {
        let job = &job.envelope;
        self.note_job(
            &job.queue,
            job.unique_key.is_some() || job.ordering_key.is_some(),
        );
    }

    pub(crate) fn note_job(&mut self, queue: &QueueName, has_key: bool) {
        const MAX_QUEUES: usize = 32;

        self.has_keys |= has_key;
        if let Some(queues) = self
            .queues
            .as_mut()
            .filter(|queues| !queues.contains(queue))
        {
            queues.insert(queue.clone());
        }
        self.queues.take_if(|queues| queues.len() > MAX_QUEUES);
    }

    /// Returns how many dependents do not run because another job had their unique key.
    pub(crate) fn duplicates(&self) -> u64 {
        let jobs = self.dependents.0.iter().skip(CALLBACKS);
        self.duplicate_callbacks + jobs.filter(|mark| **mark == Mark::Void).count() as u64
    }

    /// Returns whether a job must not run. Callbacks also run in a cancelled batch.
    pub(crate) fn cancels(&self, role: Role) -> bool {
        self.cancelled_at.is_some()
            && !role.is_callback()
            && role != Role::Start
            && !self.spares(role)
    }

    fn spares(&self, role: Role) -> bool {
        matches!(role, Role::Member(number) if self.spared.contains(&number))
    }

    /// Returns whether this is a whole workflow of which no job is known to be pushed, and its
    /// creator has not returned.
    pub(crate) fn is_unstarted(&self) -> bool {
        let mut jobs = self.dependents.0.iter().skip(CALLBACKS);
        (self.kind, self.state) == (Kind::Workflow, BatchState::Running)
            && self.is_sealed
            && !self.is_accepted
            && self.cancelled_at.is_none()
            && jobs.all(|mark| matches!(mark, Mark::Unset | Mark::Released))
    }

    /// Lets the batch expire, unless it has made progress or planned a wait since it was `seen`.
    pub(crate) fn expire(&mut self, seen: &Self, now: u64) {
        if (self.state, self.changed_at) == (seen.state, seen.changed_at)
            && self.dependents == seen.dependents
            && now >= self.waits_until.saturating_add(self.patience())
        {
            self.state = BatchState::Expired;
        }
    }

    /// Lets a batch run again that has expired while it was incomplete.
    pub(crate) fn resume(&mut self) {
        if self.state == BatchState::Expired && !self.is_sealed {
            (self.state, self.ended_at) = (BatchState::Running, None);
        }
    }

    /// Declares that all jobs of the creator are stored.
    pub(crate) fn seal(&mut self) {
        self.resume();
        self.is_sealed = true;
        self.spared.clear();
    }

    /// Returns the packed jobs that may be waiting for the end.
    pub(crate) fn packed_jobs(&self) -> BTreeSet<&(QueueName, JobId)> {
        self.awaited_by.iter().chain(&self.unpacked_by).collect()
    }

    /// Returns whether jobs of it may still run.
    pub(crate) fn can_be_cancelled(&self) -> bool {
        matches!(self.state, BatchState::Running | BatchState::Expired) || self.is_retried()
    }

    /// Returns whether the state can no longer change.
    pub(crate) fn is_final(&self) -> bool {
        self.is_deleted || matches!(self.state, BatchState::Succeeded | BatchState::Cancelled)
    }

    /// Notes a caller that has to push released dependents. Only the latest senders are kept, so
    /// that the record stays small while pushes fail.
    pub(crate) fn add_sender(&mut self, token: u64) {
        const MAX_SENDERS: usize = 500;

        self.senders.push(token);
        self.senders
            .drain(..self.senders.len().saturating_sub(MAX_SENDERS));
    }

    /// Sets the state and releases callbacks. `ended` has the counts if no job is pending.
    pub(crate) fn conclude(&mut self, ended: Option<Counts>, now: u64) {
        self.state = match (ended, self.cancelled_at) {
            _ if self.is_final() => self.state,
            (Some(_), Some(_)) => BatchState::Cancelled,
            (None, Some(at)) if now >= at + CANCEL_WAIT => BatchState::Cancelled,
            (Some(counts), None) if counts.succeeded == counts.total() => BatchState::Succeeded,
            (Some(_), None) => BatchState::Failed,
            (None, None) if self.state == BatchState::Expired => BatchState::Expired,
            (None, _) => BatchState::Running,
        };

        if let (BatchState::Succeeded, Some(counts)) = (self.state, ended) {
            self.succeeded = Some(counts.succeeded);
        }

        if let Some(rerun) = &mut self.rerun {
            rerun.from.take_if(|_| self.state != BatchState::Running);
        }

        let has_succeeded = self.state == BatchState::Succeeded;
        for (callback, is_due) in [
            // A late worker may report a death after the job has run again. By then, unused
            // callbacks are deleted.
            (ON_FIRST_FAILURE, self.has_failure && !has_succeeded),
            (ON_SUCCESS, has_succeeded),
            (ON_END, self.state != BatchState::Running),
        ] {
            if is_due {
                self.dependents
                    .change(callback, Mark::Unset, Mark::Released);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_death_that_is_reported_after_the_success_releases_no_callback() {
        let mut head = Head {
            state: BatchState::Succeeded,
            has_failure: true,
            dependents: Marks(vec![Mark::Unset, Mark::Void, Mark::Void]),
            ..Head::default()
        };

        head.conclude(None, 0);
        assert_eq!(head.dependents.get(ON_FIRST_FAILURE), Mark::Unset);
    }
}
