//! The time in which one worker alone fires a due schedule.

use tokio::time::Instant;

use super::{HOLD, schedule_key, writes::Writes};
use crate::{
    driver::{Record, RecordWrite, WriteCondition},
    error::Result,
};

/// A schedule that the store has returned as due, and returns to no other worker for a while.
#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) stored: Record,
    since: Instant,
}

impl Hold {
    /// Creates the hold from a call that was started at `since`.
    pub(crate) fn new(stored: Record, since: Instant) -> Self {
        Self { stored, since }
    }

    /// Renews the hold if it may end soon. Returns whether this worker still has it.
    pub(super) async fn keep(&mut self, writes: &Writes, name: &str) -> Result<bool> {
        Ok(self.since.elapsed() <= HOLD / 2 || self.renew(writes, name).await?)
    }

    /// Extends the hold, the longer the slower the backend is. Returns false if the record has changed, as it does when
    /// another worker renews it.
    pub(super) async fn renew(&mut self, writes: &Writes, name: &str) -> Result<bool> {
        let used = self.since.elapsed();
        let condition = WriteCondition::Version(self.stored.version);
        *self = Self::new(Record::new(self.stored.value.clone()), Instant::now());
        let write = RecordWrite {
            wakes_in: Some((HOLD + used * 2).min(HOLD * 4)),
            ..RecordWrite::new(schedule_key(name), condition, Some(self.stored.clone()))
        };
        writes.write(write, self.since).await
    }
}
