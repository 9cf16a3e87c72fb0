//! The state of a job, and sets of states.

use std::{fmt, str::FromStr};

use serde::Serialize;

use crate::{
    driver::{JobInfo, JobState},
    error::{Error, Result},
};

/// The state of a job that has not left its queue, or is a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum State {
    /// The job is due. It waits for a worker, or for earlier jobs with its ordering key or of its
    /// group.
    Ready,
    /// The job is not due yet: it was delayed or snoozed, or its handler is in a wait.
    Scheduled,
    /// The last run of the job has failed, and the next one is not due yet.
    Retrying,
    /// A worker has reserved the job.
    Running,
    /// The job has failed for good.
    Dead,
}

impl State {
    /// The states that together select all jobs except dead letters.
    pub const LIVE: [Self; 3] = [Self::Ready, Self::Scheduled, Self::Running];

    /// Returns the state of a job from [`JobRef::info`](crate::JobRef::info).
    #[must_use]
    pub fn of(job: &JobInfo) -> Self {
        match job.state {
            JobState::Running => Self::Running,
            JobState::Ready => Self::Ready,
            JobState::Scheduled if job.last_error.is_some() => Self::Retrying,
            JobState::Scheduled => Self::Scheduled,
        }
    }

    /// Returns `ready`, `scheduled`, `retrying`, `running` or `dead`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Scheduled => "scheduled",
            Self::Retrying => "retrying",
            Self::Running => "running",
            Self::Dead => "dead",
        }
    }

    /// Returns the state in which the driver lists these jobs, or `None` for dead letters.
    #[doc(hidden)]
    #[must_use]
    pub fn stored(self) -> Option<JobState> {
        match self {
            Self::Ready => Some(JobState::Ready),
            Self::Scheduled | Self::Retrying => Some(JobState::Scheduled),
            Self::Running => Some(JobState::Running),
            Self::Dead => None,
        }
    }

    /// Parses the states of live jobs: one, or `live` for all.
    #[doc(hidden)]
    pub fn parse_live(text: &str) -> Result<Vec<Self>> {
        match text.parse() {
            _ if text == "live" => Ok(Self::LIVE.into()),
            Ok(Self::Dead) | Err(_) => Err(invalid(
                text,
                "`ready`, `scheduled`, `retrying`, `running` or `live`",
            )),
            Ok(state) => Ok(vec![state]),
        }
    }
}

pub(super) fn invalid(given: &str, allowed: &'static str) -> Error {
    Error::Invalid {
        what: "job state",
        given: given.into(),
        allowed,
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for State {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut all = [Self::Dead, Self::Retrying].into_iter().chain(Self::LIVE);
        let found = all.find(|state| state.as_str() == text);
        found.ok_or_else(|| {
            invalid(
                text,
                "`ready`, `scheduled`, `retrying`, `running` or `dead`",
            )
        })
    }
}

/// A set of states, with a bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct States(u8);

impl States {
    pub(super) const ALL: Self = Self(0b1_1111);

    /// `Scheduled` includes `Retrying`, as it does in the counts of a queue.
    pub(super) fn of(states: impl IntoIterator<Item = State>) -> Self {
        let bits = |state| match state {
            State::Scheduled => 1 << State::Scheduled as u8 | 1 << State::Retrying as u8,
            state => 1 << state as u8,
        };
        Self(states.into_iter().fold(0, |all, state| all | bits(state)))
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn has(self, state: State) -> bool {
        self.0 & 1 << state as u8 != 0
    }

    /// Returns the lists of a queue that have these jobs. A change reads the ready jobs first,
    /// since workers are about to take them.
    pub(super) fn lists(self) -> Vec<State> {
        let scheduled = if self.has(State::Scheduled) {
            State::Scheduled
        } else {
            State::Retrying
        };
        let all = [State::Ready, scheduled, State::Running, State::Dead];
        Vec::from_iter(all.into_iter().filter(|state| self.has(*state)))
    }

    /// Returns the same lists in the order in which a job passes through them. A job that becomes
    /// due, starts or dies while they are read then moves to a list that is still to come.
    pub(super) fn lists_by_life_cycle(self) -> Vec<State> {
        let mut lists = self.lists();
        if let [State::Ready, State::Scheduled | State::Retrying, ..] = lists[..] {
            lists.swap(0, 1);
        }
        lists
    }
}
