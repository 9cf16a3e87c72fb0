//! Time in the tables: milliseconds since the Unix epoch, by the server's clock.

use std::time::Duration;

/// The server's time. Uses only UTC, so that it does not depend on the time zone of the session or
/// server; constant within a statement.
pub(crate) const NOW: &str =
    "(TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000)";

/// Added to `visible_after` while a job is blocked by an earlier one with its ordering key.
pub(crate) const HELD: i64 = 1 << 62;
/// The lowest `visible_after` of blocked jobs. All others are below it.
pub(crate) const HELD_FROM: i64 = 1 << 61;
/// A time that is never reached.
pub(crate) const NEVER: i64 = i64::MAX;

/// The longest finite duration: some 285,000 years.
const LONGEST: u128 = 1 << 53;

/// Converts a delay to milliseconds. Adds one unless it is zero, because the current millisecond
/// has partly passed.
pub(crate) fn delay(delay: Duration) -> i64 {
    if delay.is_zero() {
        return 0;
    }
    millis(delay) + 1
}

/// Converts a duration to whole milliseconds, rounded up.
pub(crate) fn millis(duration: Duration) -> i64 {
    let millis = duration.as_nanos().div_ceil(1_000_000).min(LONGEST);
    i64::try_from(millis).unwrap_or(i64::MAX)
}

/// Converts milliseconds from a query to a duration; negative values become zero.
pub(crate) fn duration(millis: i64) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_rounded_up_and_never_reach_the_held() {
        assert_eq!(delay(Duration::ZERO), 0);
        assert_eq!(delay(Duration::from_nanos(1)), 2);
        assert_eq!(delay(Duration::from_millis(5)), 6);

        let now = 1 << 42;
        assert!(now + delay(Duration::MAX) < HELD_FROM);
        assert!(HELD - now > HELD_FROM && HELD.checked_add(now + delay(Duration::MAX)).is_some());
    }
}
