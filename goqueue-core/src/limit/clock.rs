use std::time::Duration;

use tokio::time::Instant;

use super::rate::LONGEST;
use crate::{driver::StateStore, error::Result, state::store_time};

/// How long a reading is used.
const TRUSTED_FOR: Duration = Duration::from_secs(10);

/// Returns milliseconds, rounded up.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// One reading of the store's clock, which was taken between `asked` and `answered`. Workers write the latest time that it
/// may be, and judge by the earliest, so nothing expires too soon.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoreClock {
    time: u64,
    asked: Instant,
    answered: Instant,
}

impl StoreClock {
    pub(super) async fn read(store: &dyn StateStore) -> Result<Self> {
        let asked = Instant::now();
        Ok(Self {
            time: store_time(store).await?,
            asked,
            answered: Instant::now(),
        })
    }

    pub(super) fn is_recent(&self) -> bool {
        self.answered.elapsed() < TRUSTED_FOR
    }

    /// Returns a time that the store has reached by now.
    pub(super) fn earliest(&self) -> u64 {
        self.time + millis(self.answered.elapsed()).saturating_sub(1)
    }

    /// Returns a time that the store has not passed at this instant.
    pub(super) fn latest(&self, at: Instant) -> u64 {
        // One of the differences is zero. The reading and the second difference are each up to 1 ms off.
        (self.time + 2 + millis(at - self.asked)).saturating_sub(millis(self.asked - at))
    }

    /// Returns an instant at which the store has not passed this time, unless it had at the reading.
    pub(super) fn before(&self, time: u64) -> Instant {
        self.asked + Duration::from_millis(time.saturating_sub(self.time + 1)).min(LONGEST)
    }
}
