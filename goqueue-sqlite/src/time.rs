//! Times as they are stored: microseconds since the Unix epoch, by the system's clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The longest delay and lease, about 31,000 years. A longer duration would reach the range of
/// `visible_after` that marks blocked jobs.
const MAX: i64 = 1_000_000_000_000_000_000;

/// Returns the current time.
pub(crate) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    micros(since.unwrap_or_default())
}

/// Returns the microseconds of a duration, rounded up.
pub(crate) fn micros(duration: Duration) -> i64 {
    let micros = duration.as_nanos().div_ceil(1_000);
    i64::try_from(micros).map_or(MAX, |micros| micros.min(MAX))
}

/// Returns the time from `now` until `then`. Zero if that has passed.
pub(crate) fn until(then: i64, now: i64) -> Duration {
    Duration::from_micros(u64::try_from(then - now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_rounded_up_and_saturate() {
        assert_eq!(micros(Duration::from_nanos(1)), 1);
        assert_eq!(micros(Duration::from_millis(3)), 3_000);
        assert_eq!(micros(Duration::MAX), MAX);

        // A blocked job that is due last must fit into a column.
        assert!(
            MAX.checked_add(now())
                .and_then(|due| due.checked_add(4 * MAX))
                .is_some()
        );
    }

    #[test]
    fn a_time_that_has_passed_is_now() {
        assert_eq!(until(5, 7), Duration::ZERO);
        assert_eq!(until(7, 5), Duration::from_micros(2));
    }
}
