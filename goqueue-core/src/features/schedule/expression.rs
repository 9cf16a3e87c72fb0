//! Parses cron expressions.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule},
};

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
            let is_zone = |word: &str| word.contains("TZ=") || super::zone::find(word).is_some();
            let is_interval = expression.contains("every") && !expression.contains(" at ");

            let expected = if is_interval {
                "a cron expression; use `Schedule::every` for an interval"
            } else if expression.split_whitespace().any(is_zone) {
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

/// A step such as `*/15`.
struct Step {
    size: u32,
    /// The number of values of its field, and the period after which they start again.
    values: u32,
    period: &'static str,
    /// Whether it divides the whole of a field for the time of day.
    is_of_clock: bool,
}

fn steps(expression: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for (at, (field, (values, period))) in fields(expression).iter().zip(PERIODS).enumerate() {
        steps.extend(field.split(',').filter_map(|item| {
            let (range, size) = item.split_once('/')?;
            Some(Step {
                size: size.parse().ok()?,
                values,
                period,
                is_of_clock: at < TIME && !range.contains('-'),
            })
        }));
    }
    steps
}

/// Refuses an expression that parses, but does not mean what it seems to. The error is as for
/// [`parse`].
pub(super) fn check(expression: &str) -> Result<(), (String, &'static str)> {
    if let Some(Step { size, period, .. }) = steps(expression)
        .iter()
        .find(|step| step.size > step.values)
    {
        return Err((
            format!("`{expression}`, whose step {size} matches only once per {period},"),
            "a step within its field; use `Schedule::every` for an interval",
        ));
    }

    if let [_, _, _, days, _, weekdays, ..] = &fields(expression)[..]
        && days.split(',').all(is_a_week)
        && !weekdays.starts_with(['*', '?', '+'])
    {
        let given =
            format!("`{expression}`, which runs on these days and also on each `{weekdays}`,");
        let allowed = "a `+` before the weekday, as in `0 9 1-7 * +TUE`, to run only on days that match both \
                       fields; or the days as a list, as in `0 9 1,2,3,4,5,6,7 * TUE`, to run on days that match either";
        return Err((given, allowed));
    }
    Ok(())
}

/// Returns whether a range has seven days, and so has each weekday once.
fn is_a_week(range: &str) -> bool {
    let days = || {
        let (first, last) = range.split_once('-')?;
        last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)
    };
    days() == Some(6)
}

/// Returns a warning if a step has uneven gaps.
pub(super) fn warning(expression: &str) -> Option<String> {
    let is_uneven = |step: &Step| {
        step.values
            .checked_rem(step.size)
            .is_some_and(|rest| rest > 0)
    };
    let mut steps = steps(expression).into_iter();
    let Step { size, period, .. } = steps.find(|step| step.is_of_clock && is_uneven(step))?;

    Some(format!(
        "the step {size} in `{expression}` has uneven gaps, since it starts again each {period}; use \
         `Schedule::every` for an interval"
    ))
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
            ("0,5/70 * * * *", "once per hour"),
        ] {
            assert!(parse(given).is_ok());
            let (found, allowed) = check(given).unwrap_err();
            assert!(found.contains(effect), "{found}");
            assert!(allowed.contains("`Schedule::every`"));
        }

        assert_eq!(check("*/45 */24 * * *"), Ok(()));
        assert!(warning("*/45 * * * *").unwrap().contains("again each hour"));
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
    fn other_notations_get_the_advice_that_fits() {
        let advice = |given| parse(given).unwrap_err().1;
        assert!(advice("0 5 * * * America/Chicago").contains("`timezone`"));
        assert!(advice("0 5 * * * UTC").contains("`timezone`"));
        assert!(advice("every day at 04:02").contains("such as `0 3 * * *`"));
    }

    #[test]
    fn a_week_of_the_month_with_a_weekday_has_to_say_which_is_meant() {
        for given in ["0 9 1-7 * tue", "0 0 9 8-14,22-28 * 2"] {
            assert!(check(given).unwrap_err().1.contains("+TUE"));
        }

        // In 2026.
        for (given, runs) in [
            ("0 9 1-7 * +TUE", 12),
            ("0 9 * * TUE#1", 12),
            ("0 9 1,2,3,4,5,6,7 * TUE", 124),
            ("0 9 1-7 * *", 84),
            ("0 9 1 * TUE", 62),
        ] {
            assert_eq!(check(given), Ok(()));
            let timetable = Schedule::cron(given).timetable().unwrap();
            let times = timetable.latest(1_767_225_600_000, 1_798_761_600_000);
            assert_eq!(times.count(), runs, "{given}");
        }
    }
}
