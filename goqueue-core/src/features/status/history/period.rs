//! The periods of the history, and the steps of time into which each is divided.

use std::{fmt, str::FromStr, time::Duration};

use crate::{
    driver::RecordKey,
    error::Error,
    store::{Labels, OnMove, Owner, RecordKind},
};

const MINUTE: u64 = 60_000;

/// The counts of one span of time, for all queues.
pub(crate) const KIND: RecordKind = RecordKind {
    name: "history",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues { warning: None },
    labels: Labels::Nowhere,
};

/// How far back a [`History`](super::History) reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Period {
    /// An hour, in steps of a minute.
    #[default]
    Hour,
    /// 24 hours, in steps of 30 minutes.
    Day,
    /// 30 days, in steps of a day in UTC.
    Month,
}

impl Period {
    /// All periods, the shortest first.
    pub const ALL: &[Self] = &[Self::Hour, Self::Day, Self::Month];

    /// Returns `hour`, `day` or `month`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
        }
    }

    /// Returns the time that one point covers.
    #[must_use]
    pub fn step(self) -> Duration {
        Duration::from_millis(self.steps().1)
    }

    /// Returns the number of steps, and the milliseconds of each.
    fn steps(self) -> (u64, u64) {
        match self {
            Self::Hour => (60, MINUTE),
            Self::Day => (48, 30 * MINUTE),
            Self::Month => (30, 24 * 60 * MINUTE),
        }
    }

    /// Returns when each step starts. The last one contains `now`.
    pub(super) fn starts(self, now: u64) -> impl Iterator<Item = u64> {
        let (count, step) = self.steps();
        let last = now / step;
        (last.saturating_sub(count - 1)..=last).map(move |number| number * step)
    }

    /// Returns the key of the step that contains this time.
    pub(super) fn key(self, at: u64) -> RecordKey {
        KIND.key(format!("{self}:{}", at - at % self.steps().1))
    }

    /// Returns how long the step that contains `now` stays in the period.
    pub(super) fn retention(self, now: u64) -> Duration {
        let (count, step) = self.steps();
        Duration::from_millis(count * step - now % step)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Period {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let found = Self::ALL.iter().find(|period| period.as_str() == text);
        found.copied().ok_or_else(|| Error::Invalid {
            what: "period",
            given: text.into(),
            allowed: "`hour`, `day` or `month`",
        })
    }
}
