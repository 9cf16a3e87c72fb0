//! Tests of the times of schedules, of catching up, and of the ids of their jobs.

use std::{collections::BTreeSet, time::Duration};

use jiff::{Timestamp, civil};

use super::{CatchUp, Record, Schedule, record::job_id, zone};

fn millis(time: &str) -> u64 {
    let time: Timestamp = time.parse().unwrap();
    time.as_millisecond().try_into().unwrap()
}

/// Returns the local times of a schedule in Berlin on one day.
fn times(schedule: Schedule, day: &str) -> Vec<String> {
    let zone = zone::find("Europe/Berlin").unwrap();
    let timetable = schedule.timezone("Europe/Berlin").timetable().unwrap();

    // From shortly before midnight, in winter as in summer.
    let start = millis(&format!("{day}T00:00:00+01:00")) - 3_600_001;
    let local = |at: &u64| {
        let at = Timestamp::from_millisecond((*at).try_into().unwrap()).unwrap();
        at.to_zoned_datetime(zone.clone())
            .strftime("%F %H:%M %z")
            .to_string()
    };

    std::iter::successors(timetable.next(start), |at| timetable.next(*at))
        .take(200)
        .map(|at| local(&at))
        .filter_map(|at| at.strip_prefix(&format!("{day} ")).map(Into::into))
        .collect()
}

fn cron(expression: &str) -> Schedule {
    Schedule::cron(expression)
}

#[test]
fn a_day_with_23_hours() {
    let day = "2026-03-29";
    assert_eq!(times(cron("30 2 * * *"), day), ["03:00 +0200"]);
    assert_eq!(
        times(cron("30 2,14 * * *"), day),
        ["03:00 +0200", "14:30 +0200"]
    );

    let hourly = times(cron("0 * * * *"), day);
    assert_eq!(hourly.len(), 23);
    assert_eq!(hourly[..3], ["00:00 +0100", "01:00 +0100", "03:00 +0200"]);

    let quarters = times(cron("*/15 * * * *"), day);
    assert_eq!(quarters.len(), 92);
    assert_eq!(quarters[7..9], ["01:45 +0100", "03:00 +0200"]);

    assert_eq!(
        times(Schedule::every(Duration::from_secs(1800)), day).len(),
        46
    );
}

#[test]
fn a_day_with_25_hours() {
    let day = "2026-10-25";
    assert_eq!(times(cron("30 2 * * *"), day), ["02:30 +0200"]);
    assert_eq!(
        times(cron("30 2,14 * * *"), day),
        ["02:30 +0200", "14:30 +0100"]
    );

    let hourly = times(cron("0 * * * *"), day);
    assert_eq!(hourly.len(), 25);
    assert_eq!(hourly[2..4], ["02:00 +0200", "02:00 +0100"]);

    let quarters = times(cron("*/15 * * * *"), day);
    assert_eq!(quarters.len(), 100);
    assert_eq!(quarters[11..13], ["02:45 +0200", "02:00 +0100"]);

    assert_eq!(
        times(Schedule::every(Duration::from_secs(1800)), day).len(),
        50
    );
}

#[test]
fn times_are_the_same_in_both_directions() {
    for zone in [
        "UTC",
        "Europe/Berlin",
        "America/New_York",
        "Australia/Lord_Howe",
    ] {
        for expression in ["30 2 * * *", "*/20 1-3 * * *", "0 0 29 2 *", "5 4 * * SUN"] {
            let timetable = cron(expression).timezone(zone).timetable().unwrap();
            let start = millis("2026-01-01T00:00:00Z");
            let end = millis("2027-01-01T00:00:00Z");

            let forward = std::iter::successors(timetable.next(start), |at| timetable.next(*at));
            let mut forward: Vec<_> = forward.take_while(|at| *at <= end).collect();
            forward.reverse();
            let back = Vec::from_iter(timetable.latest(start, end));
            assert_eq!(back, forward, "{expression} in {zone}");
        }
    }
}

/// Returns how many times after `last` are owed at `now`, and how many are skipped.
fn decided(schedule: Schedule, last: u64, now: &str) -> (usize, u64) {
    let timetable = schedule.timetable().unwrap();
    let mut record = Record::new(schedule, last);
    (record.decide(&timetable, millis(now)), record.skipped)
}

#[test]
fn missed_times_are_made_up_for_as_set() {
    let last = millis("2026-01-01T09:00:00Z");
    let with = |catch_up| cron("*/5 * * * *").catch_up(catch_up);
    let due = |catch_up| decided(with(catch_up), last, "2026-01-01T12:02:30Z");

    assert_eq!(due(CatchUp::Latest), (1, 35));
    assert_eq!(due(CatchUp::None), (0, 36));
    assert_eq!(due(CatchUp::All(10)), (10, 26));
    assert_eq!(due(CatchUp::All(100)), (36, 0));

    // A time that is due now is not missed. Neither is a time that its jitter has delayed.
    let none = with(CatchUp::None);
    assert_eq!(decided(none.clone(), last, "2026-01-01T12:00:10Z"), (1, 35));
    let delayed = none.jitter(Duration::from_secs(240));
    assert_eq!(decided(delayed, last, "2026-01-01T12:04:00Z"), (1, 35));
}

#[test]
fn a_schedule_of_every_second_is_quick_after_years() {
    let (owed, _) = decided(cron("* * * * * *"), 0, "2026-01-01T00:00:00Z");
    assert_eq!(owed, 60);
}

#[test]
fn whole_days_keep_their_time_on_the_clock_of_the_zone() {
    let day = Duration::from_secs(24 * 3600);
    let from = |start| std::time::UNIX_EPOCH + Duration::from_millis(millis(start));
    let nine = Schedule::every(day * 7).starting(from("2026-01-04T09:00:00+01:00"));
    assert_eq!(times(nine.clone(), "2026-03-29"), ["09:00 +0200"]);
    assert_eq!(times(nine.clone(), "2026-10-25"), ["09:00 +0100"]);
    assert!(times(nine, "2026-10-26").is_empty());

    let night = Schedule::every(day).starting(from("2026-01-04T02:30:00+01:00"));
    assert_eq!(times(night.clone(), "2026-03-29"), ["03:00 +0200"]);
    assert_eq!(times(night.clone(), "2026-10-25"), ["02:30 +0200"]);
    assert_eq!(times(Schedule::every(day), "2026-07-01"), ["00:00 +0200"]);

    let timetable = night.timezone("Europe/Berlin").timetable().unwrap();
    assert_eq!(timetable.next(0), Some(millis("2026-01-04T02:30:00+01:00")));
    assert_eq!(
        timetable.latest(0, millis("2027-01-04T00:00:00Z")).count(),
        365
    );
}

/// An old record may have an interval with a zone that has no effect.
#[test]
fn a_stored_interval_with_a_zone_keeps_its_times_and_loses_none_to_the_calendar() {
    let week = Duration::from_secs(7 * 24 * 3600);
    let start = millis("2026-01-04T09:00:00+01:00");
    let stored = serde_json::json!({
        "between": { "rule": { "every": week.as_millis() }, "start": start }, "timezone": "Europe/Berlin"
    });
    let stored: Schedule = serde_json::from_value(stored).unwrap();
    let now = millis("2026-04-05T09:30:00+02:00");
    let next = stored.timetable().unwrap().next(now);
    assert_eq!(next, Some(millis("2026-04-05T10:00:00+02:00")));

    let new = Schedule::every(week)
        .starting(stored.start().unwrap())
        .timezone("Europe/Berlin");
    let mut record = Record::new(stored, now);
    record.last = now;
    let mut record = record.changed_to(new.clone(), now);
    record.decide(&new.timetable().unwrap(), now);
    assert_eq!(record.owed, [millis("2026-04-05T09:00:00+02:00")]);
}

#[test]
fn invalid_schedules_say_what_is_expected() {
    let problem = |schedule: Schedule| schedule.timetable().unwrap_err();
    assert!(problem(cron("0 3 * *")).0.starts_with("`0 3 * *` ("));
    assert!(problem(cron("0 0 31 2 *")).1.contains("date that exists"));

    let (given, allowed) = problem(cron("0 3 * * *").timezone("Berlin"));
    assert_eq!(given, "time zone `Berlin`");
    assert_eq!(allowed, "an IANA name such as `Europe/Berlin`");

    assert_eq!(
        problem(Schedule::every(Duration::from_millis(999))).1,
        "at least 1s"
    );
}

#[test]
fn the_id_of_a_job_follows_from_its_schedule_and_time() {
    let time = 1_800_000_000_000;
    // Never changes: old and new versions have to agree during a deployment.
    assert_eq!(
        job_id("report.nightly", time).to_string(),
        "01a3185c-5000-7a82-bca1-c143d488c979"
    );

    let names = (0..1_000).map(|n| format!("schedule {n}"));
    let ids: BTreeSet<_> = names.map(|name| job_id(&name, time)).collect();
    assert_eq!(ids.len(), 1_000);
}

/// Checks the times against the fields of each minute, in ten zones over the weeks in which their
/// clocks change. They differ only for fixed times in a gap or in the second half of a repeated
/// hour.
#[test]
fn times_match_the_fields_of_every_minute() {
    const ZONES: [&str; 10] = [
        "UTC",
        "Europe/Berlin",
        "Europe/London",
        "America/New_York",
        "America/Sao_Paulo",
        "America/St_Johns",
        "Asia/Kolkata",
        "Australia/Lord_Howe",
        "Pacific/Chatham",
        "Africa/Casablanca",
    ];

    type Fields = fn(civil::DateTime) -> bool;
    let expressions: [(&str, Fields); 8] = [
        ("*/15 * * * *", |at| at.minute() % 15 == 0),
        ("7 */2 * * *", |at| at.minute() == 7 && at.hour() % 2 == 0),
        ("0 0-6/3 * * *", |at| {
            at.minute() == 0 && at.hour() <= 6 && at.hour() % 3 == 0
        }),
        ("5 * * * MON-FRI", |at| {
            at.minute() == 5 && at.weekday().to_monday_one_offset() <= 5
        }),
        ("30 2 * * *", |at| (at.hour(), at.minute()) == (2, 30)),
        ("15,45 1,2,3 * * *", |at| {
            at.minute() % 30 == 15 && (1..=3).contains(&at.hour())
        }),
        ("0 12 1 * *", |at| {
            (at.day(), at.hour(), at.minute()) == (1, 12, 0)
        }),
        ("59 23 * * SUN", |at| {
            (at.hour(), at.minute()) == (23, 59) && at.weekday() == civil::Weekday::Sunday
        }),
    ];

    let weeks = [
        "2026-02-15",
        "2026-03-08",
        "2026-03-29",
        "2026-04-05",
        "2026-09-27",
        "2026-10-25",
        "2026-11-01",
    ];

    for (name, week) in ZONES
        .iter()
        .flat_map(|name| weeks.map(|week| (*name, week)))
    {
        let zone = zone::find(name).unwrap();
        let start = millis(&format!("{week}T00:00:00Z")) - 4 * 86_400_000;
        let end = start + 8 * 86_400_000;
        let minutes = (start + 60_000..=end).step_by(60_000);
        let local = |at: u64| Timestamp::from_millisecond(at.try_into().unwrap()).unwrap();
        let minutes: Vec<_> = minutes
            .map(|at| (at, zone.to_datetime(local(at))))
            .collect();

        for (expression, fields) in expressions {
            let expected = minutes.iter().filter(|(_, local)| fields(*local));
            let expected: BTreeSet<u64> = expected.map(|(at, _)| *at).collect();

            let timetable = cron(expression).timezone(name).timetable().unwrap();
            let times = std::iter::successors(timetable.next(start), |at| timetable.next(*at));
            let times: BTreeSet<u64> = times.take_while(|at| *at <= end).collect();

            let mut fields = expression.split(' ').take(2);
            let is_fixed = !fields.any(|field| field.contains(['*', '/']));
            let differ = times.symmetric_difference(&expected).count();
            assert!(
                differ <= if is_fixed { 6 } else { 0 },
                "{expression} in {name} around {week}: {differ} times differ"
            );
        }
    }
}

#[test]
fn a_time_that_is_due_survives_a_change() {
    let nightly = cron("0 3 * * *").jitter(Duration::from_secs(3600));
    let yesterday = millis("2026-05-01T03:00:00Z");
    let three = millis("2026-05-02T03:00:00Z");
    let changed = |now: &str, paused_at: Option<u64>| {
        let mut record = Record::new(nightly.clone(), yesterday);
        (record.is_paused, record.paused_at) = (paused_at.is_some(), paused_at);
        let record = record.changed_to(cron("0 4 * * *"), millis(now));
        (record.owed, record.skipped)
    };

    assert_eq!(changed("2026-05-02T02:59:00Z", None), (vec![], 0));
    assert_eq!(changed("2026-05-02T03:10:00Z", None), (vec![three], 0));
    assert_eq!(changed("2026-05-02T07:00:00Z", None), (vec![three], 0));
    assert_eq!(
        changed("2026-05-02T07:00:00Z", Some(three)),
        (vec![three], 0)
    );
    assert_eq!(
        changed("2026-05-02T07:00:00Z", Some(three - 1)),
        (vec![], 1)
    );
}
