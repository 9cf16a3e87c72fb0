//! Parsers of argument values: clap reports their errors as an invalid command line.

use std::time::{Duration, SystemTime};

use goqueue::{
    Error, JobId, QueueName,
    config::{duration_advice, parse_duration},
    dead_letter::DeadReason,
    driver::DriverUrl,
    log::{GroupName, MAX_STORED_ID, MessageId, PartitionKey, TopicName},
};

/// Returns what was expected. Clap itself names the argument and the given value.
pub(super) fn expected(error: Error) -> String {
    match error {
        Error::Invalid { allowed, .. } => format!("expected {allowed}"),
        error => error.to_string(),
    }
}

pub(super) fn queue_name(text: &str) -> Result<QueueName, String> {
    QueueName::new(text).map_err(expected)
}

pub(super) fn topic(text: &str) -> Result<TopicName, String> {
    TopicName::new(text).map_err(expected)
}

pub(super) fn group(text: &str) -> Result<GroupName, String> {
    GroupName::new(text).map_err(expected)
}

pub(super) fn partition(text: &str) -> Result<PartitionKey, String> {
    PartitionKey::new(text).map_err(expected)
}

/// Accepts IDs as long as stored ones: the ID of a dead letter is longer than a published one may
/// be.
pub(super) fn message_id(text: &str) -> Result<MessageId, String> {
    if (1..=MAX_STORED_ID).contains(&text.len()) && !text.chars().any(char::is_control) {
        return Ok(MessageId::from_stored(text));
    }
    Err(format!(
        "expected 1 to {MAX_STORED_ID} bytes without control characters"
    ))
}

pub(super) fn job_id(text: &str) -> Result<JobId, String> {
    text.parse().map_err(expected)
}

pub(super) fn batch_id(text: &str) -> Result<goqueue::BatchId, String> {
    text.parse().map_err(expected)
}

pub(super) fn batch_state(text: &str) -> Result<goqueue::BatchState, String> {
    text.parse().map_err(expected)
}

pub(super) fn reason(text: &str) -> Result<DeadReason, String> {
    text.parse().map_err(expected)
}

/// Refuses empty text: it would match everything, and is most likely an unset variable of a script.
pub(super) fn some_text(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("expected some text, got none".into());
    }
    Ok(text.into())
}

/// Never fails: clap would quote an invalid URL, and with it the password.
pub(super) fn url(text: &str) -> Result<DriverUrl, String> {
    Ok(DriverUrl::new(text))
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let expected = "expected a duration with a unit, such as 500ms, 30s, 5m or 2h";
    parse_duration(text).ok_or_else(|| duration_advice(text).unwrap_or_else(|| expected.into()))
}

pub(super) fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    if interval < Duration::from_millis(100) {
        return Err("expected at least 100ms".into());
    }
    Ok(interval)
}

pub(super) fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.into(), value.into())),
        None => Err("expected NAME=VALUE".into()),
    }
}

pub(super) fn time(text: &str) -> Result<SystemTime, String> {
    let ago = || {
        Some(
            SystemTime::now()
                .checked_sub(duration(text).ok()?)
                .map_or(SystemTime::UNIX_EPOCH, |time| {
                    time.max(SystemTime::UNIX_EPOCH)
                }),
        )
    };

    let time = absolute(text).or_else(ago);
    time.ok_or_else(|| {
        "expected a duration such as 2h, a date such as 2026-12-24, or a time such as 2026-12-24T18:00:00+01:00".into()
    })
}

/// Parses the start or the end of a schedule. A duration could mean the past or the future, and a
/// date any moment of its day in any zone.
pub(super) fn exact_time(text: &str) -> Result<SystemTime, &'static str> {
    let has_offset = text.parse::<jiff::Timestamp>().is_ok();
    absolute(text).filter(|_| has_offset).ok_or(
        "expected a time with its offset, such as 2027-03-01T09:00:00Z or 2027-03-01T09:00:00+01:00",
    )
}

/// Parses a date or a time. Without an offset, it is in UTC.
fn absolute(text: &str) -> Option<SystemTime> {
    let in_utc = || {
        let time: jiff::civil::DateTime = text.parse().ok()?;
        jiff::tz::Offset::UTC.to_timestamp(time).ok()
    };

    let time: jiff::Timestamp = text.parse().ok().or_else(in_utc)?;
    let millis = u64::try_from(time.as_millisecond()).unwrap_or_default();
    Some(SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_date_or_has_an_optional_offset() {
        for (given, expected) in [
            ("2027-01-02", "2027-01-02T00:00:00Z"),
            ("2027-01-02T10:30:00+01:00", "2027-01-02T09:30:00Z"),
            ("2027-01-02T10:30:00-0230", "2027-01-02T13:00:00Z"),
            ("2027-01-02 10:30:00+01", "2027-01-02T09:30:00Z"),
            ("2027-01-02T10:30:00Z", "2027-01-02T10:30:00Z"),
            ("2027-01-02 10:30:00", "2027-01-02T10:30:00Z"),
            ("2027-01-02 10:30:00.000Z", "2027-01-02T10:30:00Z"),
            ("2027-01-02T10:30", "2027-01-02T10:30:00Z"),
            ("1960-01-01", "1970-01-01T00:00:00Z"),
        ] {
            let expected = humantime::parse_rfc3339(expected).unwrap();
            assert_eq!(time(given), Ok(expected), "{given}");
        }

        for invalid in ["2027-02-30", "02.01.2027", "2027", ""] {
            assert!(time(invalid).unwrap_err().starts_with("expected"));
        }
    }
}
