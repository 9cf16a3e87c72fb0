//! Changes a schedule together with its timer.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{TIMER, Timer, id_at, is_after, record_key};
use crate::{
    driver::{self, RecordKey},
    error::Result,
    schedule::{Record, hold::Writes},
    store::{Attempt, Store, Write, decode, until_written},
    system::random_number,
};

/// The farthest that a timer is set ahead, in milliseconds. So no stale timer stays longer.
const FARTHEST: u64 = 366 * 24 * 3_600_000;

/// Changes schedules. Editors that work at the same time share their calls.
pub(crate) struct Editor<'a> {
    store: Store<'a>,
    writes: Writes<'a>,
    /// The time of the store, and when this process learned it.
    pub(crate) now: u64,
    since: Instant,
    /// The timers that no record names anymore.
    spent: Mutex<BTreeSet<RecordKey>>,
}

impl<'a> Editor<'a> {
    pub(crate) async fn new(store: Store<'a>) -> Result<Self> {
        let clock = store.combiner::<(), u64>(&TIMER.key("clock"));
        let read = |callers: Vec<()>| async move { Ok(vec![store.now().await?; callers.len()]) };
        let now = clock.submit((), read).await?;
        Ok(Self::at(store, Writes::shared(store), now))
    }

    pub(super) fn at(store: Store<'a>, writes: Writes<'a>, now: u64) -> Self {
        Self {
            store,
            writes,
            now,
            since: Instant::now(),
            spent: Mutex::default(),
        }
    }

    /// Stores the record that `edit` returns for the stored one, with a timer. `None` leaves it as
    /// it is.
    pub(crate) async fn change(
        &self,
        name: &str,
        edit: impl Fn(Option<Record>) -> Result<Option<Record>>,
    ) -> Result<()> {
        let key = &record_key(name);
        let edit = &edit;

        // `timers` has the ids of the timers that this call has written or replaced. A write that
        // reports a conflict may be a repeated one that took effect, so only the last record tells
        // which of them is needed.
        let attempt = |mut timers: Vec<String>| async move {
            let stored = self.store.read_shared(key).await?;
            let before = decode::<Record>(key, stored.as_ref())?;
            let former = before.as_ref().and_then(|record| record.timer.clone());
            let Some(mut record) = edit(before)? else {
                return Ok(Attempt::Done((timers, former)));
            };

            timers.extend(self.set_timer(name, &mut record, stored.is_none()).await?);
            if !self.write(key, stored.as_ref(), &record).await? {
                return Ok(Attempt::Conflict(timers));
            }

            timers.extend(former);
            Ok(Attempt::Done((timers, record.timer)))
        };

        let (timers, current) = until_written(Vec::new(), attempt).await?;
        let others = timers.into_iter().filter(|id| Some(id) != current.as_ref());
        self.spent.lock().extend(others.map(|id| TIMER.key(id)));
        Ok(())
    }

    /// Writes a timer and returns its id, unless the record already has a timer that is early
    /// enough.
    async fn set_timer(
        &self,
        name: &str,
        record: &mut Record,
        is_first: bool,
    ) -> Result<Option<String>> {
        let Some(due) = record.due(name, &record.schedule.parse(name)?) else {
            return Ok(None);
        };

        if let Some(id) = &record.timer {
            // The timer is missing if its writer was stalled for so long that the timer seemed
            // stale.
            let key = TIMER.key(id);
            if !is_after(id, due.max(self.now)) && self.store.read_shared(&key).await?.is_some() {
                return Ok(None);
            }

            // The former timer may become due at this moment.
            record.is_changed = true;
        }

        let time = due.min(self.now + FARTHEST);
        let id = format!("{}-{:x}", id_at(time), random_number());
        let timer = Timer {
            schedule: name.into(),
            written_at: self.now,
            is_first,
            is_taken: false,
        };

        let write = Write::insert(TIMER.key(&id), &timer).listed();
        let wait = Duration::from_millis(time.saturating_sub(self.now));
        self.writes.write(write.wakes_in(wait), self.since).await?;

        record.timer = Some(id.clone());
        Ok(Some(id))
    }

    /// Writes a record unless it is stored like this already. Returns false after a conflict.
    async fn write(
        &self,
        key: &RecordKey,
        stored: Option<&driver::Record>,
        record: &Record,
    ) -> Result<bool> {
        if decode::<Record>(key, stored)?.is_some_and(|before| before.is_same(record)) {
            return Ok(true);
        }

        let write = Write::replace(key.clone(), stored, record).listed();
        self.writes.write(write, self.since).await
    }

    /// Deletes a schedule, also one that cannot be read. Returns whether there was one.
    pub(crate) async fn delete(&self, name: &str) -> Result<bool> {
        let key = record_key(name);
        let Some(stored) = self.store.read_shared(&key).await? else {
            return Ok(false);
        };

        // Any other deletion would leave the name in the list of Redis for good.
        self.store.forget(std::slice::from_ref(&key)).await?;
        let record = decode::<Record>(&key, Some(&stored)).ok().flatten();
        if let Some(id) = record.and_then(|record| record.timer) {
            self.spend(TIMER.key(id));
        }

        // A schedule that was set again at this moment may be missing in that list, until its next
        // write.
        if let Some(again) = self.store.read_shared(&key).await? {
            let write = Write::renew(key, &again).listed();
            self.writes.write(write, self.since).await?;
        }

        Ok(true)
    }

    /// Notes a timer that is no longer needed.
    pub(super) fn spend(&self, timer: RecordKey) {
        self.spent.lock().insert(timer);
    }

    /// Deletes the timers that are no longer needed. After an error, a worker does so when they are
    /// due.
    pub(crate) async fn finish(self) {
        let spent = Vec::from_iter(self.spent.into_inner());
        if let Err(error) = self.store.forget(&spent).await {
            tracing::debug!(%error, "failed to delete former timers of schedules");
        }
    }
}
