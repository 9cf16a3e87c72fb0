//! A *hold* is the time in which one worker alone fires a due schedule.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::HOLD;
use crate::{
    driver::{Record, RecordKey, RecordWrite},
    error::{Error, Result},
    store::{Combiner, Store, Write},
};

/// The longest hold after a renewal.
pub(super) const LONGEST_HOLD: Duration = HOLD.saturating_mul(4);

/// Lets schedules that fire together share their writes.
#[derive(Clone)]
pub(super) struct Writes<'a> {
    store: Store<'a>,
    combiner: Arc<Combiner<Request, Result<bool, Arc<Error>>>>,
}

type Request = (RecordWrite, Instant);

impl<'a> Writes<'a> {
    pub(super) fn to(store: Store<'a>) -> Self {
        let combiner = Arc::new(Combiner::gathering());
        Self { store, combiner }
    }

    /// Shares the writes with all callers in this process.
    pub(super) fn shared(store: Store<'a>) -> Self {
        let combiner = store.combiner(&super::run_time::record_key(""));
        Self { store, combiner }
    }

    /// Writes a record whose time to wake counts from `since`. Returns whether its condition was
    /// met.
    pub(super) async fn write(&self, write: Write, since: Instant) -> Result<bool> {
        let serve = |requests: Vec<Request>| async move {
            let mut keys = BTreeSet::new();
            let mut writes = Vec::new();
            let mut is_sent = Vec::new();
            for (mut write, since) in requests {
                write.wakes_in = write
                    .wakes_in
                    .map(|time| time.saturating_sub(since.elapsed()));

                // Of two conditional writes of a record, the second has a conflict.
                let is_first = keys.insert(write.key.clone());
                is_sent.push(is_first);
                writes.extend(is_first.then_some(write));
            }

            // All callers get the error, since their holds would end while they try one after the
            // other.
            Ok(match self.store.write(writes).await {
                Ok(done) => {
                    let mut done = done.into_iter();
                    let outcome = |is_sent| Ok(is_sent && done.next() == Some(true));
                    is_sent.into_iter().map(outcome).collect()
                }
                Err(error) => vec![Err(Arc::new(error)); is_sent.len()],
            })
        };

        let done = self.combiner.submit((write.into(), since), serve).await?;
        done.map_err(Error::Batch)
    }
}

/// A schedule or a timer that the store has returned as due, and returns to no other worker for a
/// while.
#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) key: RecordKey,
    pub(crate) stored: Record,
    since: Instant,
}

impl Hold {
    /// Creates the hold from a call that was started at `since`.
    pub(crate) fn new(key: RecordKey, stored: Record, since: Instant) -> Self {
        Self { key, stored, since }
    }

    /// Renews the hold if it may end soon. Returns whether this worker still has it.
    pub(super) async fn keep(&mut self, writes: &Writes<'_>) -> Result<bool> {
        Ok(self.since.elapsed() <= HOLD / 2 || self.renew(writes).await?)
    }

    /// Extends the hold. A slower backend gets a longer extension. Returns false if the record has
    /// changed, as it does when another worker renews it.
    pub(super) async fn renew(&mut self, writes: &Writes<'_>) -> Result<bool> {
        let used = self.since.elapsed();
        let write = Write::renew(self.key.clone(), &self.stored).listed();
        if let Some(renewed) = write.record() {
            (self.stored, self.since) = (renewed.clone(), Instant::now());
        }

        let write = write.wakes_in((HOLD + used * 2).min(LONGEST_HOLD));
        writes.write(write, self.since).await
    }
}
