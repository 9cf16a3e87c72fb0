//! The clock of the store. All times in records are by this clock, since the clocks of the workers'
//! machines may differ.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Store;
use crate::error::Result;

/// Later times count as this far away, since an instant can overflow.
const FARTHEST: Duration = Duration::from_secs(366 * 24 * 3600);

/// The oldest and the slowest reading that an estimate is made from.
const RECENT: Duration = Duration::from_secs(10);
const PRECISION: Duration = Duration::from_millis(50);

/// Returns milliseconds, rounded up.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// One reading of the store's clock, which was taken between `asked` and `answered`. Workers write
/// the latest possible time of the store, and compare with the earliest possible time, so nothing
/// expires too soon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    /// In milliseconds since the Unix epoch.
    pub(crate) time: u64,
    pub(crate) asked: Instant,
    pub(crate) answered: Instant,
}

impl Reading {
    /// Returns a time that the store has reached by now.
    pub(crate) fn earliest(&self) -> u64 {
        self.time + self.answered.elapsed().as_millis() as u64
    }

    /// Returns a time that the store has not passed at this instant.
    pub(crate) fn latest(&self, at: Instant) -> u64 {
        // One of the differences is zero. The reading and the second difference are each up to 1 ms
        // off.
        (self.time + 2 + millis(at - self.asked)).saturating_sub(millis(self.asked - at))
    }

    /// Returns an instant at which the store has not passed this time, unless it had at the
    /// reading.
    pub(crate) fn before(&self, time: u64) -> Instant {
        self.asked + Duration::from_millis(time.saturating_sub(self.time + 1)).min(FARTHEST)
    }
}

/// Keeps the last reading, to save calls. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clock(Arc<Mutex<Option<Reading>>>);

impl Clock {
    pub(crate) fn starting_with(reading: Reading) -> Self {
        Self(Arc::new(Mutex::new(Some(reading))))
    }

    /// Returns the last reading if it is younger than `max_age`, and otherwise a new one.
    pub(crate) async fn read(&self, store: Store<'_>, max_age: Duration) -> Result<Reading> {
        // A test may have moved the clock since the last reading.
        let last = self.0.lock().filter(|_| store.driver.test_time().is_none());
        if let Some(last) = last.filter(|last| last.answered.elapsed() < max_age) {
            return Ok(last);
        }

        let reading = store.read_clock().await?;
        Ok(*self.0.lock().insert(reading))
    }

    /// Takes a new reading, in a call that concurrent callers share.
    pub(crate) async fn refresh(&self, store: Store<'_>) -> Result<Reading> {
        let reading = store.read_clock_shared().await?;
        Ok(*self.0.lock().insert(reading))
    }

    /// Returns the last reading if it tells the time to within [`PRECISION`].
    pub(crate) fn recent(&self) -> Option<Reading> {
        let last = *self.0.lock();
        last.filter(|last| {
            last.answered.elapsed() < RECENT && last.answered - last.asked <= PRECISION
        })
    }

    /// Returns the time of the store, mostly without a call.
    pub(crate) async fn estimate(&self, store: Store<'_>) -> Result<u64> {
        match self.recent().filter(|_| store.driver.test_time().is_none()) {
            Some(last) => Ok(last.earliest()),
            None => Ok(self.refresh(store).await?.time),
        }
    }
}

impl<'a> Store<'a> {
    /// Returns the clock that all handles of the backend share.
    pub(crate) fn clock(self) -> &'a Clock {
        &self.combiners.clock
    }

    pub(crate) async fn read_clock(self) -> Result<Reading> {
        // Backends only tell their time with due records, so this asks for one that never exists.
        // On a cluster its key selects the node, whose clock all releases have to share.
        let key = super::WORKER.key("now");
        Ok(self.due(vec![key], Duration::ZERO).await?.clock)
    }

    /// Returns the time of the store, in milliseconds since the Unix epoch.
    pub(crate) async fn now(self) -> Result<u64> {
        Ok(self.read_clock().await?.time)
    }
}
