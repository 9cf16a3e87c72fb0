//! The time in which one worker alone fires a due schedule.

use std::sync::Arc;

use tokio::time::Instant;

use super::{HOLD, schedule_key};
use crate::{
    driver::{Record, RecordWrite},
    error::{Error, Result},
    store::{Combiner, Store, Write},
};

/// Lets schedules that fire together share their writes.
pub(super) struct Writes<'a> {
    store: Store<'a>,
    combiner: Combiner<(RecordWrite, Instant), Result<bool, Arc<Error>>>,
}

impl<'a> Writes<'a> {
    pub(super) fn to(store: Store<'a>) -> Self {
        let combiner = Combiner::gathering();
        Self { store, combiner }
    }

    /// Writes a record whose time to wake counts from `since`. Returns whether its condition was met.
    pub(super) async fn write(&self, write: Write, since: Instant) -> Result<bool> {
        let serve = |requests: Vec<(RecordWrite, Instant)>| async move {
            let count = requests.len();
            let writes = Vec::from_iter(requests.into_iter().map(|(mut write, since)| {
                write.wakes_in = write
                    .wakes_in
                    .map(|time| time.saturating_sub(since.elapsed()));
                write
            }));
            // All get the error, since their holds would end while they try one after the other.
            Ok(match self.store.write(writes).await {
                Ok(done) => done.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(Arc::new(error)); count],
            })
        };
        let done = self.combiner.submit((write.into(), since), serve).await?;
        done.map_err(Error::Batch)
    }
}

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
    pub(super) async fn keep(&mut self, writes: &Writes<'_>, name: &str) -> Result<bool> {
        Ok(self.since.elapsed() <= HOLD / 2 || self.renew(writes, name).await?)
    }

    /// Extends the hold, the longer the slower the backend is. Returns false if the record has changed, as it does when
    /// another worker renews it.
    pub(super) async fn renew(&mut self, writes: &Writes<'_>, name: &str) -> Result<bool> {
        let used = self.since.elapsed();
        let write = Write::renew(schedule_key(name), &self.stored).listed();
        if let Some(renewed) = write.record() {
            *self = Self::new(renewed.clone(), Instant::now());
        }
        let write = write.wakes_in((HOLD + used * 2).min(HOLD * 4));
        writes.write(write, self.since).await
    }
}
