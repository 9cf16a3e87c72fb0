//! The state store: records with conditional writes, expiries and timers.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    time::{Duration, UNIX_EPOCH},
};

use async_trait::async_trait;
use goqueue_core::{
    Result,
    driver::{
        Announcements, DueRecords, Page, PageRequest, Record, RecordKey, RecordPatch, RecordWrite,
        StateStore, WriteCondition, WriteOutcome,
    },
};

use crate::{MemoryDriver, store::Store};

/// The records of a store, as [`StateStore`] describes them.
pub(crate) type Records = BTreeMap<(&'static str, String), Stored>;

#[derive(Debug)]
pub(crate) struct Stored {
    record: Record,
    /// Since the Unix epoch, like all times of the store.
    expires_at: Option<Duration>,
    wakes_at: Option<Duration>,
}

impl Store {
    fn record(&mut self, key: &RecordKey) -> Option<&mut Stored> {
        let now = self.now;
        let stored = self.records.get_mut(&(key.kind, key.id.clone()))?;
        let is_live = stored.expires_at.is_none_or(|end| now < end);
        is_live.then_some(stored)
    }

    fn write(&mut self, write: RecordWrite) -> WriteOutcome {
        let version = self.record(&write.key).map(|stored| stored.record.version);
        let written = write.record.as_ref().map(|record| record.version);
        if version == written {
            // A repeated write, or there is no record to delete.
            return WriteOutcome::Done;
        }

        let may_write = match write.condition {
            WriteCondition::Always => true,
            WriteCondition::Absent => version.is_none(),
            WriteCondition::Version(expected) => version == Some(expected),
        };
        if !may_write {
            return WriteOutcome::Conflict;
        }

        let key = (write.key.kind, write.key.id);
        let at = |after: Option<Duration>| after.map(|after| self.now.saturating_add(after));
        match write.record {
            None => drop(self.records.remove(&key)),
            Some(record) => {
                let stored = Stored {
                    record,
                    expires_at: at(write.expires_in),
                    wakes_at: at(write.wakes_in),
                };
                self.records.insert(key, stored);
            }
        }

        WriteOutcome::Done
    }

    fn take_due(&mut self, key: &RecordKey, hold: Duration) -> Option<Record> {
        let now = self.now;
        let stored = self.record(key)?;
        if stored.wakes_at? > now {
            return None;
        }

        stored.wakes_at = Some(now.saturating_add(hold));
        Some(stored.record.clone())
    }

    /// Returns the time of the first timer that is later than `after`. With `or_expiry`, the expiry
    /// of a record counts as a timer.
    pub(crate) fn next_timer(&self, after: Duration, or_expiry: bool) -> Option<Duration> {
        let times = |stored: &Stored| [stored.wakes_at, stored.expires_at.filter(|_| or_expiry)];
        let timers = self.records.values().flat_map(times).flatten();
        timers.filter(|at| *at > after).min()
    }

    /// Removes expired records.
    pub(crate) fn clean_up_records(&mut self) {
        let now = self.now;
        self.records
            .retain(|_, stored| stored.expires_at.is_none_or(|end| now < end));
    }
}

#[async_trait]
impl StateStore for MemoryDriver {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let mut store = self.store()?;
        let read = |key| store.record(key).map(|stored| stored.record.clone());
        Ok(keys.iter().map(read).collect())
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let mut store = self.store()?;
        Ok(writes.into_iter().map(|write| store.write(write)).collect())
    }

    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        let mut store = self.store()?;
        let stored = store.record(&patch.key).map(|stored| &stored.record);
        Ok(patch.to_write(stored).and_then(|write| {
            let record = write.record.clone();
            store.write(write);
            record
        }))
    }

    fn ordered_writes(&self) -> usize {
        usize::MAX
    }

    async fn announce_changes(&self, text: String) -> Result<()> {
        self.channel().map(|channel| channel.send(text))
    }

    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        Ok(Some(self.channel()?.subscribe()))
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        let mut store = self.store()?;
        let records = keys.iter().map(|key| store.take_due(key, hold)).collect();

        let now = store.now;
        let wakes = keys.iter().filter_map(|key| store.record(key)?.wakes_at);
        let next = wakes.min().map(|at| at.saturating_sub(now));

        Ok(DueRecords {
            now: UNIX_EPOCH + now,
            records,
            next,
        })
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        let after = page.after.clone().unwrap_or_default();
        let (kind, id) = after.split_once('/').unwrap_or_default();
        let store = self.store()?;
        let after = RecordKey::stored(kind, id);
        let left = |at: Option<Duration>| at.map(|at| at.saturating_sub(store.now));

        let rest = store
            .records
            .range((Excluded((after.kind, after.id)), Unbounded));
        let items: Vec<_> = rest
            .filter(|(_, stored)| stored.expires_at.is_none_or(|end| store.now < end))
            .map(|((kind, id), stored)| RecordWrite {
                key: RecordKey::new(kind, id),
                condition: WriteCondition::Absent,
                record: Some(stored.record.clone()),
                expires_in: left(stored.expires_at),
                wakes_in: left(stored.wakes_at),
            })
            .take(page.limit)
            .collect();

        let last = items.last().filter(|_| items.len() == page.limit);
        let next = last.map(|last| format!("{}/{}", last.key.kind, last.key.id));
        Ok(Page { items, next })
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        let store = self.store()?;
        let after = (kind, page.after.unwrap_or_default());
        let rest = store.records.range((Excluded(after), Unbounded));
        let mut found: Vec<_> = rest
            .take_while(|((of, _), _)| *of == kind)
            .filter(|(_, stored)| stored.expires_at.is_none())
            .map(|((_, id), stored)| (id.clone(), stored.record.clone()))
            .take(page.limit.saturating_add(1))
            .collect();

        let has_more = found.len() > page.limit;
        found.truncate(page.limit);
        let next = found.last().filter(|_| has_more).map(|(id, _)| id.clone());
        Ok(Page { items: found, next })
    }
}
