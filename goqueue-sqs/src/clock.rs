//! Estimates the clock of SQS.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

/// The service's clock, estimated from the local clock and the timestamps of messages that were
/// received for the first time. The estimate is behind by the latency of the response, and never
/// ahead, so that no job is early.
#[derive(Debug, Default)]
pub(crate) struct ServerClock {
    ahead: AtomicI64,
}

impl ServerClock {
    /// Returns milliseconds since the Unix epoch.
    pub(crate) fn now(&self) -> u64 {
        own().saturating_add_signed(self.ahead.load(Ordering::Relaxed))
    }

    /// Records that the service's clock showed `time` a moment ago.
    pub(crate) fn was(&self, time: u64) {
        let ahead = i128::from(time) - i128::from(own());
        let ahead = ahead.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64;
        self.ahead.store(ahead, Ordering::Relaxed);
    }
}

/// Returns the local time in milliseconds since the Unix epoch.
pub(crate) fn own() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_a_service_that_is_ahead_or_behind() {
        const HOUR: i64 = 3_600_000;

        let clock = ServerClock::default();
        assert!([own(), clock.now(), own()].is_sorted());

        for off in [HOUR, -HOUR] {
            let theirs = own().saturating_add_signed(off);
            clock.was(theirs);
            assert!([theirs, clock.now(), own().saturating_add_signed(off)].is_sorted());
        }

        clock.was(u64::MAX);
        assert!(clock.now() > 0, "an invalid time does no harm");
    }
}
