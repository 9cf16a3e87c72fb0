//! Compares the times of schedules with a model, around each clock change of a year in all zones.

use std::collections::BTreeMap;

use jiff::{
    Timestamp,
    civil::{DateTime, Weekday},
    tz::{self, Offset, TimeZone},
};

use super::{Schedule, zone};
use crate::system::hash;

const QUARTER: i64 = 900;
/// The seconds that are checked on each side of a change.
const AROUND: i64 = 3 * 3600;

/// Returns whether an expression matches a quarter of an hour.
type Matches = fn(DateTime) -> bool;

/// Expressions, and whether their times are fixed.
const RULES: [(&str, bool, Matches); 7] = [
    ("0 * * * *", false, |at| at.minute() == 0),
    ("*/15 * * * *", false, |_| true),
    ("30 */2 * * *", false, |at| {
        at.minute() == 30 && at.hour() % 2 == 0
    }),
    ("0 0 * * *", true, |at| (at.hour(), at.minute()) == (0, 0)),
    ("30 2 * * *", true, |at| (at.hour(), at.minute()) == (2, 30)),
    ("0,45 0-3 * * *", true, |at| {
        at.minute() % 45 == 0 && at.hour() <= 3
    }),
    ("30 23 * * SAT", true, |at| {
        (at.hour(), at.minute(), at.weekday()) == (23, 30, Weekday::Saturday)
    }),
];

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Returns the changes of 2026 with a zone for each. Zones that change at the same time between the
/// same offsets count once.
fn changes() -> BTreeMap<(i64, Offset, Offset), TimeZone> {
    let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let mut changes = BTreeMap::new();

    for name in tz::db().available() {
        // The directory of zones has other files too.
        let Some(zone) = zone::find(name.as_str()) else {
            continue;
        };

        let seconds = zone
            .following(start)
            .map(|change| change.timestamp().as_second());
        for second in seconds.take_while(|second| *second < start.as_second() + 365 * 86_400) {
            let [before, after] = [second - 1, second].map(|second| zone.to_offset(at(second)));
            changes.insert((second, before, after), zone.clone());
        }
    }

    changes
}

/// Returns the times around a change in milliseconds, by reading the clock each quarter of an hour.
fn model(zone: &TimeZone, change: i64, is_fixed: bool, matches: Matches) -> Vec<u64> {
    let clock = |second| second + i64::from(zone.to_offset(at(second)).seconds());
    let first = (change - AROUND) / QUARTER * QUARTER;
    let mut times = Vec::new();
    let mut highest = clock(first);

    for second in (first + QUARTER..=change + AROUND).step_by(QUARTER as usize) {
        // A fixed time runs when the clock first reaches or passes it.
        let from = if is_fixed {
            highest + QUARTER
        } else {
            clock(second)
        };
        let mut passed = (from..=clock(second)).step_by(QUARTER as usize);
        if passed.any(|local| matches(Offset::UTC.to_datetime(at(local)))) {
            times.push(second.unsigned_abs() * 1_000);
        }
        highest = highest.max(clock(second));
    }

    times
}

#[test]
fn times_are_right_around_every_clock_change() {
    let changes = changes();
    assert!(changes.len() > 30, "{changes:?}");

    for ((change, ..), zone) in changes {
        let [start, end] = [change - AROUND, change + AROUND].map(|at| at.unsigned_abs() * 1_000);
        for (expression, is_fixed, matches) in RULES {
            let schedule = Schedule::cron(expression).timezone(zone.iana_name().unwrap());
            let timetable = schedule.timetable().unwrap();
            let times = model(&zone, change, is_fixed, matches);

            // A worker wakes around each time, around the change, and at random.
            let marks = times.iter().copied().chain([start.midpoint(end), end]);
            let mut wakes: Vec<_> = marks
                .flat_map(|at| [at - 1, at, at + hash([at]) % 2_000])
                .collect();
            wakes.extend((0..8).map(|n| start + hash([start, n]) % (end - start)));
            wakes.sort_unstable();

            let steps = wakes.windows(2).map(|two| (two[0], two[1]));
            for (last, now) in steps.chain([(start, end)]) {
                let later = || times.iter().copied().filter(|at| *at > last);
                let next = timetable.next(last).filter(|next| *next <= end);
                assert_eq!(next, later().next(), "{schedule} after {last}");

                let mut due = Vec::from_iter(timetable.latest(last, now));
                due.reverse();
                let expected: Vec<_> = later().filter(|at| *at <= now).collect();
                assert_eq!(due, expected, "{schedule} from {last} to {now}");
            }
        }
    }
}
