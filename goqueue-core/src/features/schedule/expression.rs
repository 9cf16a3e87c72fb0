//! Parses cron expressions and the names of time zones.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule},
};
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// How many values each field has, and the period after which it starts again. Seconds come first.
const PERIODS: [(u32, &str); 6] = [
    (60, "minute"),
    (60, "hour"),
    (24, "day"),
    (31, "month"),
    (12, "year"),
    (7, "week"),
];
/// The number of fields for the time of day.
const TIME: usize = 3;

/// Parses an expression. An error is a pair of what was given and what was expected.
pub(super) fn parse(expression: &str) -> Result<Cron, (String, &'static str)> {
    let parser = CronParser::builder()
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .sloppy_ranges(true);

    parser
        .build()
        .parse(&fields(expression).join(" "))
        .map_err(|error| {
            let expected = if expression.contains("every") {
                "a cron expression; use `Schedule::every` for an interval"
            } else if expression.contains("TZ=") {
                "a cron expression alone; set the zone with `timezone`"
            } else {
                "a cron expression such as `0 3 * * *`"
            };
            (format!("`{expression}` ({error})"), expected)
        })
}

/// Splits an expression into fields that start with the seconds.
fn fields(expression: &str) -> Vec<String> {
    let mut fields: Vec<_> = expression.split_whitespace().map(String::from).collect();
    let is_year = |field: &str| field.get(..4).and_then(|year| year.parse().ok()) >= Some(1_000);
    if fields.len() == 5 || (fields.len() == 6 && is_year(&fields[5])) {
        fields.insert(0, "0".into());
    }

    // Rewrite `0/N` as `*/N`, so that `0/1` follows the clock when it changes, as `*/1` does.
    for field in fields.iter_mut().take(TIME) {
        if field.starts_with("0/") {
            field.replace_range(..1, "*");
        }
    }

    fields
}

/// Returns a warning if a step is not the interval that it looks like.
pub(super) fn warning(expression: &str) -> Option<String> {
    let mut fields = fields(expression).into_iter().zip(PERIODS).enumerate();
    fields.find_map(|(at, (field, (size, period)))| {
        let (range, step) = field.split_once('/')?;
        let step: u32 = step.parse().ok()?;
        let effect = if step > size {
            "matches only once per"
        } else if at < TIME && !range.contains('-') && size.checked_rem(step)? != 0 {
            "has uneven gaps, since it starts again each"
        } else {
            return None;
        };

        Some(format!("the step {step} in `{expression}` {effect} {period}; use `Schedule::every` for an interval"))
    })
}

/// Looks up a zone. The system's rules may be newer than the bundled ones, but some systems leave
/// out older names.
pub(super) fn zone(system: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    let name = name.trim();
    system
        .get(name)
        .or_else(|_| TimeZoneDatabase::bundled().get(name))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::Schedule;

    #[test]
    fn other_spellings_have_the_same_times() {
        let times = |expression: &str| {
            let timetable = Schedule::cron(expression)
                .timezone("Europe/Berlin")
                .timetable()
                .unwrap();
            // An hour before the repeated hour of 25 October 2026.
            let first = timetable.next(1_792_882_800_000);
            std::iter::successors(first, |at| timetable.next(*at))
                .take(16)
                .collect::<Vec<_>>()
        };

        for (given, clean) in [
            ("0/15 * * * *", "*/15 * * * *"),
            ("/15 * * * *", "*/15 * * * *"),
            ("5/20 * * * *", "5,25,45 * * * *"),
            ("0 0 0/1 1/1 * ? *", "0 * * * *"),
            ("0 3 * * * 2027", "0 0 3 * * * 2027"),
            ("0 3 ? jan mon-fri 2027-2029", "0 0 3 * 1 1-5 2027-2029"),
            ("0 3 * * * *", "3 * * * *"),
            (" 0\t3  * * *\r\n", "0 3 * * *"),
            ("@daily", "0 0 * * *"),
        ] {
            assert_eq!(times(given).len(), 16, "{given}");
            assert_eq!(times(given), times(clean), "{given}");
            assert_eq!(warning(given), None);
        }
    }

    #[test]
    fn a_step_that_is_no_interval_points_to_every() {
        for (given, effect) in [
            ("*/90 * * * *", "once per hour"),
            ("0/90 * * * * *", "once per minute"),
            ("0 */36 * * *", "once per day"),
            ("0 0 */45 * *", "once per month"),
            ("0 0 * * */14", "once per week"),
            ("*/45 * * * *", "again each hour"),
        ] {
            assert!(parse(given).is_ok());
            let warning = warning(given).unwrap();
            assert!(
                warning.contains(&format!("{effect}; use `Schedule::every`")),
                "{warning}"
            );
        }

        assert_eq!(warning("*/0 * * * *"), None);
        assert!(
            parse("@every 5m")
                .unwrap_err()
                .1
                .contains("Schedule::every")
        );
        assert!(
            parse("CRON_TZ=UTC 0 3 * * *")
                .unwrap_err()
                .1
                .contains("`timezone`")
        );
    }

    #[test]
    fn a_zone_that_the_system_lacks_is_the_bundled_one() {
        let offset = |name| {
            Some(zone(&TimeZoneDatabase::none(), name)?.to_offset(jiff::Timestamp::UNIX_EPOCH))
        };
        assert_eq!(offset("US/Eastern"), Some(jiff::tz::offset(-5)));
        assert_eq!(offset("europe/berlin\r"), Some(jiff::tz::offset(1)));
        assert_eq!(offset("Europe/Atlantis"), None);
    }
}
