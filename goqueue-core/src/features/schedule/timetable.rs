//! The times of a schedule.

use croner::{Cron, Direction, JobType};
use jiff::{SignedDuration, Timestamp, ZonedDateTime, civil::DateTime, tz::TimeZone};

use super::{Rule, Schedule, Slot, bounds::Bounds, expression, zone};

/// Times that are late by less than this do not count as missed: another worker takes over when the
/// one that fires a schedule is lost. In milliseconds.
pub(super) const ON_TIME: u64 = 60_000;

pub(super) const DAY: u64 = 24 * 3_600_000;

/// A parsed [`Schedule`].
#[derive(Clone, Debug)]
pub(crate) enum Timetable {
    Cron(Box<Cron>, TimeZone),
    Every(u64),
    /// The first time on the clock of a zone, and the number of days between two times.
    Days(DateTime, u64, TimeZone),
    Between(Box<Self>, Bounds),
}

impl Schedule {
    /// Parses the schedule. An error is a pair of what was given and what was expected.
    pub(crate) fn timetable(&self) -> Result<Timetable, (String, &'static str)> {
        self.timetable_of(&self.rule)
    }

    fn timetable_of(&self, rule: &Rule) -> Result<Timetable, (String, &'static str)> {
        let expression = match rule {
            Rule::Every(interval) if *interval < 1_000 => {
                let given = format!("an interval of {interval}ms");
                return Err((given, "at least 1s"));
            }
            Rule::Every(interval) => return Ok(Timetable::Every(*interval)),
            Rule::Days(days) => {
                let zone = self.zone()?;
                let first = match self.bounds().start {
                    Some(start) => local(start, &zone),
                    None => local(0, &TimeZone::UTC),
                };
                return Ok(Timetable::Days(first, (*days).max(1), zone));
            }
            Rule::Between(between) => {
                between.bounds.check()?;
                let inner = self.timetable_of(&between.rule)?;
                return Ok(Timetable::Between(Box::new(inner), between.bounds));
            }
            Rule::Cron(expression) => expression,
        };

        let cron = expression::parse(expression)?;
        let timetable = Timetable::Cron(Box::new(cron), self.zone()?);
        // Search from the epoch and not from now, so that workers still start after the last time
        // of an expression with a year.
        match timetable.next(0) {
            Some(_) => Ok(timetable),
            None => Err((
                format!("`{expression}`"),
                "an expression of a date that exists",
            )),
        }
    }

    fn zone(&self) -> Result<TimeZone, (String, &'static str)> {
        let Some(name) = &self.timezone else {
            return Ok(TimeZone::UTC);
        };
        zone::find(name).ok_or_else(|| {
            let given = format!("time zone `{name}`");
            (given, "an IANA name such as `Europe/Berlin`")
        })
    }

    /// Returns whether `new` has the same times on the clock, whatever its zone and its end.
    pub(super) fn has_clock_times_of(&self, new: &Self) -> bool {
        match (self.rule.unbounded(), new.rule.unbounded()) {
            (old @ Rule::Cron(_), rule) => {
                old == rule && self.timetable().is_ok_and(|times| times.has_fixed_times())
            }
            (old, rule) => {
                old.days().is_some()
                    && old.days() == rule.days()
                    && self.bounds().start == new.bounds().start
            }
        }
    }

    /// Returns a function from the moments of this schedule to the same ones on the clock of `new`, if
    /// only the zone differs. Then each day's time runs once, as it does when clocks change.
    pub(super) fn moved_to(&self, new: &Self) -> Option<impl Fn(u64) -> u64 + use<>> {
        let (from, to) = (self.timetable().ok()?.zone(), new.timetable().ok()?.zone());
        if from == to || !self.has_clock_times_of(new) {
            return None;
        }

        // The start of an interval is the same moment in both zones.
        let start = self
            .bounds()
            .start
            .filter(|_| self.rule.unbounded().days().is_some());
        let ahead = start.map(|start| local(start, &to).duration_since(local(start, &from)));
        Some(move |time: u64| {
            let on_clock = local(time, &from).checked_add(ahead.unwrap_or_default());
            on_clock
                .ok()
                .and_then(|at| first_instant(at, &to))
                .unwrap_or(time)
        })
    }
}

impl Rule {
    /// Returns the interval, if it is of whole days.
    fn days(&self) -> Option<u64> {
        match *self {
            Self::Days(days) => Some(days),
            Self::Every(interval) => interval.is_multiple_of(DAY).then_some(interval / DAY),
            _ => None,
        }
    }
}

impl Timetable {
    /// Returns the first time after this one. All times are in milliseconds since the Unix epoch.
    pub(crate) fn next(&self, after: u64) -> Option<u64> {
        match self {
            Self::Every(interval) => (after / interval + 1).checked_mul(*interval),
            Self::Days(first, days, zone) => {
                let near = intervals_until(*first, *days, zone, after);
                let times = (near - 1..).map(|number| day_after(*first, *days, zone, number));
                times.take(4).flatten().find(|at| *at > after)
            }
            Self::Between(inner, bounds) => {
                let start = bounds.start.unwrap_or_default();
                let next = match **inner {
                    Self::Every(_) if after < start => start,
                    Self::Every(_) => inner.next(after - start)?.checked_add(start)?,
                    _ => inner.next(after.max(start.saturating_sub(1)))?,
                };
                bounds.contain(next).then_some(next)
            }
            Self::Cron(cron, zone) if is_fixed(cron) => {
                let from = zone.to_datetime(timestamp(after)?);
                let times = cron.iter_after(from);
                times
                    .map_while(|local| first_instant(local, zone))
                    .find(|at| *at > after)
            }
            Self::Cron(cron, zone) => {
                let next = cron.find_next_occurrence(&zoned(after, zone)?, false);
                millis(&next.ok()?)
            }
        }
    }

    /// Returns the last time up to this one.
    fn last(&self, until: u64) -> Option<u64> {
        match self {
            Self::Every(interval) => Some(until / interval * interval),
            Self::Days(first, days, zone) => {
                let near = intervals_until(*first, *days, zone, until);
                let times =
                    (near - 1..=near + 1).map(|number| day_after(*first, *days, zone, number));
                times.flatten().rfind(|at| *at <= until)
            }
            Self::Between(inner, bounds) => {
                let start = bounds.start.unwrap_or_default();
                let until = until.min(bounds.end.unwrap_or(until));
                let last = match **inner {
                    Self::Every(_) => inner.last(until.checked_sub(start)?)? + start,
                    _ => inner.last(until)?,
                };
                bounds.contain(last).then_some(last)
            }
            Self::Cron(cron, zone) if is_fixed(cron) => {
                // If the clock has just gone back, it has already shown later times.
                let now = timestamp(until)?;
                let before = timestamp(until.saturating_sub(DAY))?;
                let from = zone
                    .to_offset(now)
                    .max(zone.to_offset(before))
                    .to_datetime(now);

                let times = cron.iter_from(from, Direction::Backward);
                times
                    .map_while(|local| first_instant(local, zone))
                    .find(|at| *at <= until)
            }
            Self::Cron(cron, zone) => {
                let last = cron.find_previous_occurrence(&zoned(until, zone)?, true);
                millis(&last.ok()?)
            }
        }
    }

    /// Returns the times after `after` and up to `until`, the latest first.
    pub(super) fn latest(&self, after: u64, until: u64) -> impl Iterator<Item = u64> {
        let last = move |until| {
            self.last(until)
                .filter(|time| after < *time && *time <= until)
        };
        std::iter::successors(last(until), move |time| last(time - 1))
    }

    pub(super) fn slot(&self, time: u64) -> Slot {
        let at = exactly(time);
        Slot::new(at, self.zone().to_offset(at))
    }

    fn zone(&self) -> TimeZone {
        match self {
            Self::Cron(_, zone) | Self::Days(.., zone) => zone.clone(),
            Self::Every(_) => TimeZone::UTC,
            Self::Between(inner, _) => inner.zone(),
        }
    }

    fn has_fixed_times(&self) -> bool {
        match self {
            Self::Cron(cron, _) => is_fixed(cron),
            Self::Between(inner, _) => inner.has_fixed_times(),
            _ => false,
        }
    }
}

/// Returns how many intervals of `days` the clock has gone from `first` to `time`. A change of the
/// clocks may make it one too many or too few.
fn intervals_until(first: DateTime, days: u64, zone: &TimeZone, time: u64) -> i64 {
    let hours = local(time, zone).duration_since(first).as_hours();
    (hours / 24).div_euclid(days.try_into().unwrap_or(i64::MAX))
}

/// Returns the time that is `number` intervals of `days` after `first`.
fn day_after(first: DateTime, days: u64, zone: &TimeZone, number: i64) -> Option<u64> {
    let seconds = number
        .checked_mul(days.try_into().ok()?)?
        .checked_mul(24 * 3600)?;
    first_instant(
        first.checked_add(SignedDuration::from_secs(seconds)).ok()?,
        zone,
    )
}

fn local(time: u64, zone: &TimeZone) -> DateTime {
    zone.to_datetime(exactly(time))
}

fn exactly(time: u64) -> Timestamp {
    let time = time.try_into().unwrap_or(i64::MAX);
    Timestamp::from_millisecond(time).unwrap_or(Timestamp::MAX)
}

/// Returns whether an expression has fixed times of day. These are searched without the zone, since
/// croner loses a time in a daylight-saving gap that ends on a day which the expression does not
/// match.
fn is_fixed(cron: &Cron) -> bool {
    cron.determine_job_type() == JobType::FixedTime
}

/// Returns when the clock first shows this time, or jumps over it.
fn first_instant(local: DateTime, zone: &TimeZone) -> Option<u64> {
    let mut at = zone.to_ambiguous_timestamp(local).earlier().ok()?;
    if zone.to_datetime(at) != local {
        at = zone.following(at).next()?.timestamp();
    }
    u64::try_from(at.as_millisecond()).ok()
}

/// Rounds down to whole seconds. In a repeated hour, croner would return a time on the wrong side
/// of a fraction.
fn timestamp(at: u64) -> Option<Timestamp> {
    Timestamp::from_second(i64::try_from(at / 1_000).ok()?).ok()
}

fn zoned(at: u64, zone: &TimeZone) -> Option<ZonedDateTime> {
    Some(timestamp(at)?.to_zoned_datetime(zone.clone()))
}

fn millis(at: &ZonedDateTime) -> Option<u64> {
    u64::try_from(at.timestamp().as_millisecond()).ok()
}
