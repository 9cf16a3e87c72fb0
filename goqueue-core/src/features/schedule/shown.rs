//! The parts of a schedule as text, for the command and the dashboard. Not part of the public API.

use jiff::{Timestamp, tz::TimeZone};

use super::{CatchUp, Overlap, Schedule, zone};

impl Schedule {
    /// Returns the expression or the interval with the time zone, without the start and the end.
    #[doc(hidden)]
    #[must_use]
    pub fn rule_text(&self) -> String {
        let rule = self.rule.unbounded().clone();
        let zone = self.timezone.clone();
        let unbounded = Self {
            timezone: zone,
            ..Self::new(rule)
        };
        unbounded.to_string()
    }

    /// Formats a time in the zone of this schedule, with its offset.
    #[doc(hidden)]
    #[must_use]
    pub fn time_text(&self, unix_millis: u64) -> String {
        let zone = self.timezone.as_deref().and_then(zone::find);
        let millis = i64::try_from(unix_millis).unwrap_or(i64::MAX);
        let time = Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX);

        let time = time.to_zoned_datetime(zone.unwrap_or(TimeZone::UTC));
        time.strftime("%Y-%m-%d %H:%M:%S %:z").to_string()
    }

    /// Returns `latest`, `none` or a number, as the option `--catch-up` takes them.
    #[doc(hidden)]
    #[must_use]
    pub fn catch_up_text(&self) -> String {
        match self.catch_up {
            CatchUp::Latest => "latest".into(),
            CatchUp::None => "none".into(),
            CatchUp::All(most) => most.to_string(),
        }
    }

    /// Returns `skip`, `queue` or `allow`, as the option `--overlap` takes them.
    #[doc(hidden)]
    #[must_use]
    pub fn overlap_text(&self) -> &'static str {
        match self.overlap {
            Overlap::Skip => "skip",
            Overlap::Queue => "queue",
            Overlap::Allow => "allow",
        }
    }
}
