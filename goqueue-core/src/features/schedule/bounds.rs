//! The start and the end of a schedule. Times are in milliseconds since the Unix epoch.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Rule, Schedule};
use crate::system::unix_millis;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Between {
    pub(super) rule: Rule,
    #[serde(flatten)]
    pub(super) bounds: Bounds,
}

/// Both are inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bounds {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) start: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) end: Option<u64>,
}

impl Schedule {
    /// Leaves out the times before this one. An interval counts from here, so this is its first
    /// time. Types of the time crates convert with `.into()`.
    ///
    /// ```
    /// # use {goqueue_core::Schedule, std::time::{Duration, SystemTime}};
    /// let day = Duration::from_secs(24 * 3600);
    /// let first = SystemTime::now() + day;
    /// let three_times = Schedule::every(day * 14).starting(first).until(first + day * 28);
    /// ```
    ///
    /// If the start has passed, the times since then count as missed, and
    /// [`catch_up`](Self::catch_up) applies to them. A schedule that a worker declares needs a fixed
    /// time, or it would change with each start of a worker.
    pub fn starting(self, first: impl Into<SystemTime>) -> Self {
        let start = Some(unix_millis(first.into()));
        let bounds = self.bounds();
        self.within(Bounds { start, ..bounds })
    }

    /// Leaves out the times after this one. Jitter or catching up may still enqueue the job for an
    /// earlier time afterwards. The schedule stays listed until it is deleted.
    ///
    /// An end before the [start](Self::starting) is an error when the worker is built or the
    /// schedule is set.
    pub fn until(self, last: impl Into<SystemTime>) -> Self {
        let end = Some(unix_millis(last.into()));
        let bounds = self.bounds();
        self.within(Bounds { end, ..bounds })
    }

    /// Returns the time that was passed to [`starting`](Self::starting).
    #[must_use]
    pub fn start(&self) -> Option<SystemTime> {
        self.bounds().start.and_then(system_time)
    }

    /// Returns the time that was passed to [`until`](Self::until).
    #[must_use]
    pub fn end(&self) -> Option<SystemTime> {
        self.bounds().end.and_then(system_time)
    }

    pub(super) fn bounds(&self) -> Bounds {
        match &self.rule {
            Rule::Between(between) => between.bounds,
            _ => Bounds::default(),
        }
    }

    fn within(mut self, bounds: Bounds) -> Self {
        let rule = self.rule.unbounded().clone();
        self.rule = Rule::Between(Box::new(Between { rule, bounds }));
        self
    }
}

fn system_time(millis: u64) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(millis))
}

impl Rule {
    /// Returns the expression or the interval.
    pub(super) fn unbounded(&self) -> &Self {
        match self {
            Self::Between(between) => &between.rule,
            _ => self,
        }
    }
}

impl Bounds {
    /// An error is a pair of what was given and what was expected.
    pub(super) fn check(self) -> Result<(), (String, &'static str)> {
        for time in self.start.into_iter().chain(self.end) {
            if timestamp(time).is_none() {
                return Err((shown(time), "a start and an end before the year 9999"));
            }
        }

        match self.start.zip(self.end) {
            Some((start, end)) if end < start => Err((
                format!("the start {} and the end {}", shown(start), shown(end)),
                "an end that is not before the start",
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn contain(self, time: u64) -> bool {
        self.start.is_none_or(|start| start <= time) && self.end.is_none_or(|end| time <= end)
    }
}

fn timestamp(millis: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(millis.try_into().ok()?).ok()
}

fn shown(millis: u64) -> String {
    match timestamp(millis) {
        Some(time) => time.to_string(),
        None => format!("{millis} ms after 1970"),
    }
}

/// Continues the text of a rule.
impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(start) = self.start {
            write!(f, " from {}", shown(start))?;
        }
        if let Some(end) = self.end {
            write!(f, " until {}", shown(end))?;
        }
        Ok(())
    }
}
