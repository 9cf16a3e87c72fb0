//! What a change does with its jobs, and in which order.

use std::collections::BTreeSet;

use super::{
    JobSelection, SelectedJob, State,
    chosen::{Entry, NO_KEY},
    condition::Condition,
    state::{self, States},
};
use crate::{
    driver::{Feature, JobState, Transfer},
    ending::{Stage, stage_of},
    error::Result,
    job::{Priority, QueueName},
    queue::Queue,
    system::hash,
};

/// How many jobs one step changes: few enough to react to an interrupt.
const CHUNK: usize = 200;

// The text of a position has each stage as one digit (`position.rs`). Never lower the number of a
// stage: a position that a client has kept would then skip it.

/// The stage of a job that need not wait for the change of any other. The first pass changes the
/// jobs up to this stage.
pub(super) const FIRST_STAGE: u8 = Stage::Ready as u8;
/// In a move to another queue, the stage of jobs without an ordering key that may block others.
const MOVE_BLOCKING_STAGE: u8 = FIRST_STAGE + 1;
/// In a move to another queue, the stage of jobs with an ordering key.
const MOVE_ORDERED_STAGE: u8 = FIRST_STAGE + 2;

/// A change of jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Cancels live jobs.
    Cancel,
    /// Makes scheduled jobs due.
    RunNow,
    /// Requeues dead letters.
    Retry,
    /// Deletes dead letters.
    Delete,
    /// Moves waiting jobs to this queue.
    MoveToQueue(String),
    /// Gives waiting jobs this priority.
    MoveToPriority(Priority),
}

impl Action {
    /// Returns the states of the jobs that it can change.
    #[must_use]
    pub fn states(&self) -> &'static [State] {
        match self {
            Self::Cancel => &State::LIVE,
            Self::RunNow => &[State::Scheduled],
            Self::Retry | Self::Delete => &[State::Dead],
            Self::MoveToQueue(_) | Self::MoveToPriority(_) => &[State::Ready, State::Scheduled],
        }
    }

    /// Returns whether the lists are read again, for the jobs that have moved within them. The
    /// other actions do not read again: they would find a job that they have started and that has
    /// failed again, and use up its attempts.
    pub(super) fn reads_again(&self) -> bool {
        matches!(
            self,
            Self::Cancel | Self::MoveToQueue(_) | Self::MoveToPriority(_)
        )
    }

    /// Narrows a selection to the jobs that it can change. Refuses what the backend cannot do.
    pub(super) async fn narrow(&self, selection: &JobSelection) -> Result<JobSelection> {
        let backend = &selection.backend;
        let narrowed = selection.clone().states(self.states().iter().copied());
        if narrowed.states.lists().is_empty() && !selection.states.lists().is_empty() {
            let given = Vec::from_iter(selection.states.lists().into_iter().map(State::as_str));
            let allowed = match self {
                Self::Cancel => "`ready`, `scheduled`, `retrying` or `running`",
                Self::RunNow => "`scheduled` or `retrying`",
                Self::Retry => "`dead`; `run_now` starts jobs that wait for a retry",
                Self::Delete => "`dead`",
                Self::MoveToQueue(_) | Self::MoveToPriority(_) => {
                    "`ready`, `scheduled` or `retrying`"
                }
            };
            return Err(state::invalid(&given.join(", "), allowed));
        }

        Ok(match self {
            // The calls without jobs only check that the driver supports the action.
            Self::RunNow => backend.run_now("default", &[]).await.map(|_| narrowed)?,
            Self::MoveToQueue(queue) => {
                let queue = QueueName::new(queue)?;
                let transfer = transfer(backend, "moving jobs to another queue")?;
                transfer.move_jobs(&queue, &queue, &[]).await?;
                narrowed.with(Condition::NotInQueue(queue))
            }
            Self::MoveToPriority(priority) => {
                if backend.driver().routing_for(Feature::Priorities).is_none() {
                    return Err(backend.unsupported("priority (use queues with weights)"));
                }
                narrowed.with(Condition::NotWithPriority(*priority))
            }
            Self::Cancel | Self::Retry | Self::Delete => narrowed,
        })
    }

    /// Returns the stage (see `ending/order.rs`) in which this action changes a job, and the job's
    /// entry.
    pub(super) fn place(&self, job: &SelectedJob) -> (u8, Entry) {
        let is_due = job.live().is_none_or(|job| job.state == JobState::Ready);
        let is_running = job.live().is_some_and(|job| job.state == JobState::Running);
        let stage = stage_of(job.envelope(), is_due);
        let key = job.envelope().and_then(|job| job.ordering_key.as_ref());

        let (stage, key) = match (self, key) {
            // The jobs that wait for room in its group move between the lists, so one pass may miss
            // some.
            (Self::Cancel, _) if stage == Stage::Blocking && is_running => {
                (Stage::Running as u8, NO_KEY)
            }
            (Self::Cancel, _) => (stage as u8, NO_KEY),
            (Self::MoveToQueue(_), Some(key)) => {
                let key_hash = hash(key.bytes().map(u64::from)).max(NO_KEY + 1);
                (MOVE_ORDERED_STAGE, key_hash)
            }
            (Self::MoveToQueue(_), None) if stage.blocks_others() => (MOVE_BLOCKING_STAGE, NO_KEY),
            _ => (FIRST_STAGE, NO_KEY),
        };

        (stage, (key, job.id()))
    }

    /// Returns the jobs of the next step.
    pub(super) fn next_chunk(
        &self,
        backend: &Queue,
        stage: u8,
        jobs: &BTreeSet<Entry>,
    ) -> Vec<Entry> {
        let all = jobs.iter().copied();
        match self {
            // On SQS, each call goes through all dead letters.
            Self::Retry | Self::Delete if !backend.can_look_up() => all.collect(),
            // The newest first, since the oldest job of an ordering key blocks the others. But
            // children that are not due go the oldest first, since one may be the parent of
            // another.
            Self::Cancel
                if stage != Stage::WaitingChild as u8 && stage != Stage::BlockingChild as u8 =>
            {
                all.rev().take(CHUNK).collect()
            }
            _ => {
                // The chunk grows to include all jobs of its last ordering key, which move
                // together.
                let last_key = all.clone().nth(CHUNK - 1).map_or(NO_KEY, |(key, _)| key);
                let is_taken = |(at, (key, _)): &(usize, Entry)| {
                    *at < CHUNK || (*key != NO_KEY && *key == last_key)
                };
                all.enumerate()
                    .take_while(is_taken)
                    .map(|(_, entry)| entry)
                    .collect()
            }
        }
    }
}

impl JobSelection {
    /// Returns the tag of a selection that has live jobs in any state, and so also those that wait in
    /// workflows.
    pub(super) fn live_tag(&self) -> Option<&str> {
        let live = States::of(State::LIVE);
        if self.has_index() || self.states.and(live) != live {
            return None;
        }
        self.required_tag()
    }

    /// Returns whether a tag is the only condition, in all queues.
    pub(super) fn is_whole_tag(&self) -> bool {
        self.queues.is_empty() && matches!(self.conditions[..], [Condition::Tag(_)])
    }
}

/// Returns the calls of the driver that change waiting jobs.
pub(super) fn transfer<'a>(
    backend: &'a Queue,
    capability: &'static str,
) -> Result<&'a dyn Transfer> {
    let transfer = backend
        .driver()
        .transfer()
        .filter(|_| backend.can_look_up());
    transfer.ok_or_else(|| backend.unsupported(capability))
}
