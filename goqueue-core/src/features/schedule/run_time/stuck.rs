//! Takes over the timers that another worker keeps getting, but never fires.
//!
//! The store gives a due timer to the worker that asks first, even if that one is too old to read the
//! schedule. When its hold ends, the same worker is likely to be the first again.
//!
//! A worker updates the timer before it enqueues a job or changes the schedule. So if the timer's version
//! is unchanged after the hold has expired, no worker is firing it, and any worker may take it over. The
//! update is conditional on the version, so only one takeover succeeds.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{Timer, is_after};
use crate::{
    driver::{Record, RecordKey},
    schedule::{HOLD, hold::LONGEST_HOLD},
    store::{Reading, Versioned},
};

/// The versions of the due timers that others have held, and when this worker first saw each version.
#[derive(Default)]
pub(crate) struct Stuck(BTreeMap<RecordKey, (u64, Instant)>);

impl Stuck {
    /// Notes a listed timer that the store has not given to this worker. Returns it if it is stuck.
    pub(super) fn take(
        &mut self,
        key: RecordKey,
        stored: &Record,
        clock: Reading,
    ) -> Option<(RecordKey, Versioned<Timer>)> {
        if is_after(&key.id, clock.time) {
            return None;
        }

        let timer = Versioned::<Timer>::decode_or_warn(&key, stored)?;
        // A worker that has begun to fire it may have extended its hold.
        let hold = if timer.value.is_taken {
            LONGEST_HOLD
        } else {
            HOLD
        };

        let known = self.0.remove(&key);
        let known = known.filter(|(version, _)| *version == stored.version);
        let since = known.map_or(clock.answered, |(_, since)| since);
        if since + hold <= clock.asked {
            return Some((key, timer));
        }

        self.0.insert(key, (stored.version, since));
        None
    }

    /// Forgets the timers that it saw long ago. A worker asks again whenever a hold ends, so it would
    /// have taken a stuck one within two holds.
    pub(super) fn forget_old(&mut self) {
        self.0
            .retain(|_, (_, since)| since.elapsed() < LONGEST_HOLD * 3);
    }
}
