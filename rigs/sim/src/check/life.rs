//! A job and its deliveries.

use goqueue::{JobId, JobOutcome};

use super::spans::Period;
use crate::{
    history::{Ending, Key, Letter, Pid, Time, Told},
    program::{JobSpec, Label},
};

/// Where a job belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Alone,
    Scheduled,
    Member,
    /// A job of a workflow.
    Node,
    /// Added to its batch by this job.
    Added(Label),
    OnSuccess,
    OnEnd,
    OnFirstFailure,
}

/// A job, from when it is offered or its dead letter is requeued.
#[derive(Debug)]
pub(super) struct Life<'a> {
    pub(super) key: Key,
    pub(super) spec: &'a JobSpec,
    pub(super) place: Place,
    pub(super) batch: Option<Key>,
    pub(super) is_requeued: bool,
    pub(super) outbox: bool,
    pub(super) transaction: bool,
    /// The first and the last time at which it was offered, and by which process first.
    pub(super) offered: Period,
    pub(super) creator: Pid,
    /// When the next life of the job begins.
    pub(super) until: Time,
    /// The first success, or else the last answer.
    pub(super) told: Option<(Time, Told)>,
    pub(super) pushes: Vec<(Time, Told)>,
    pub(super) passes: Vec<Pass>,
    pub(super) letter: Option<(Time, Letter)>,
}

/// A delivery that has reached a handler or was reported.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) pid: Pid,
    pub(super) id: JobId,
    pub(super) start: Time,
    pub(super) end: Time,
    /// `None` if it has not reached a handler.
    pub(super) ending: Option<Ending>,
    pub(super) settled: Option<(Time, JobOutcome)>,
}

impl<'a> Life<'a> {
    pub(super) fn new(
        key: Key,
        spec: &'a JobSpec,
        place: Place,
        batch: Option<Key>,
        at: Time,
        creator: Pid,
    ) -> Self {
        Self {
            key,
            spec,
            place,
            batch,
            is_requeued: false,
            outbox: false,
            transaction: false,
            offered: (at, at),
            creator,
            until: Time::MAX,
            told: None,
            pushes: Vec::new(),
            passes: Vec::new(),
            letter: None,
        }
    }

    pub(super) fn is_callback(&self) -> bool {
        matches!(
            self.place,
            Place::OnSuccess | Place::OnEnd | Place::OnFirstFailure
        )
    }

    /// Returns the passes that have reached a handler.
    pub(super) fn runs(&self) -> impl DoubleEndedIterator<Item = &Pass> + Clone {
        self.passes.iter().filter(|pass| pass.ending.is_some())
    }
}

impl Pass {
    pub(super) fn period(&self) -> Period {
        (self.start, self.end)
    }

    pub(super) fn outcome(&self) -> Option<JobOutcome> {
        self.settled.map(|(_, outcome)| outcome)
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.ending == Some(Ending::Succeeded)
    }

    /// Returns the time of the report, or else the end.
    pub(super) fn over(&self) -> Time {
        self.settled.map_or(self.end, |(at, _)| at)
    }
}
