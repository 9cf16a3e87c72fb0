//! The time of a schedule that a job is for.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use jiff::{Timestamp, fmt::temporal::Pieces, tz::Offset};

use super::Headers;

/// The header with the [`Slot`] of a job. As a header, it reaches the jobs inside a packed job, and
/// the request of a forwarded one.
pub const SCHEDULED_FOR: &str = "goqueue-scheduled-for";

/// One of the times of a schedule. It displays as the clock of the schedule's time zone shows it,
/// such as `2027-03-01T00:00:00+09:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot {
    at: Timestamp,
    offset: Offset,
}

impl Slot {
    pub(crate) fn new(at: Timestamp, offset: Offset) -> Self {
        Self { at, offset }
    }

    /// Returns the slot of a job with these headers.
    pub(crate) fn of(headers: &Headers) -> Option<Self> {
        let text = headers.get(SCHEDULED_FOR)?;
        let offset = Pieces::parse(text).ok()?.to_numeric_offset()?;
        Some(Self::new(text.parse().ok()?, offset))
    }

    /// Returns the time, before any jitter.
    #[must_use]
    pub fn time(&self) -> SystemTime {
        let millis = self.at.as_millisecond().try_into().unwrap_or_default();
        SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
    }

    /// Returns the year, the month and the day in the time zone of the schedule. Months and days
    /// count from 1.
    #[must_use]
    pub fn date(&self) -> (i32, u32, u32) {
        let date = self.offset.to_datetime(self.at);
        let [month, day] = [date.month(), date.day()].map(|part| part.unsigned_abs().into());
        (date.year().into(), month, day)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.at.display_with_offset(self.offset).fmt(f)
    }
}
