//! The records that processes share: pauses, cancellations, schedules, outcomes, steps, limits and
//! batches.
//!
//! Features reach a [`StateStore`] only through [`Store`], which gives each call its deadline, cuts
//! long lists into several calls, and repeats a conditional write after a conflict.
//!
//! The records may be in another backend than the jobs (`state.url`), so no step changes a job and
//! a record at once. No call waits for a change: workers and callers ask again, so a lost
//! announcement only costs time.

mod changes;
mod clock;
mod combiner;
mod format;
mod kind;
mod pages;
mod shared;
mod timers;
mod update;
mod write;

use std::{iter, mem, time::Duration};

use serde::de::DeserializeOwned;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout},
};

use crate::{
    driver::{
        Driver, Page, PageRequest, Record, RecordKey, RecordPatch, RecordWrite, StateStore,
        WriteOutcome,
    },
    error::{Error, Result},
};

pub(crate) use changes::{Changes, Pauses};
pub(crate) use clock::{Clock, Reading, millis};
pub(crate) use combiner::{Combiner, Combiners};
pub(crate) use format::{Versioned, encode, has_tag, newer_format};
pub(crate) use kind::{DIAGNOSIS, Labels, OnMove, Owner, RecordKind, SQS_NOTE, Setting};
pub(crate) use pages::Pages;
pub(crate) use shared::sharing;
pub(crate) use timers::{TURN, WORKER, alarm_key};
pub(crate) use update::{Attempt, Entry, until_written};
pub(crate) use write::{UNTIL_DELETED, Write};

/// The shortest deadline of a call that a worker makes by itself. With the short deadline that a
/// program may choose for its own calls, it would never succeed on a slow backend.
pub(crate) const HANGING: Duration = Duration::from_secs(10);

/// The most records that one call reads or writes, and the most bytes that it writes.
const MAX_READS: usize = 1_000;
const MAX_WRITES: usize = 256;
const MAX_BYTES: usize = 6 << 20;

/// The names of the calls in errors.
const READ: &str = "read state";
const WRITE: &str = "write state";

/// Awaits a call to a backend, for at most `after`.
pub(crate) async fn within<T>(
    driver: &dyn Driver,
    operation: &'static str,
    after: Duration,
    call: impl Future<Output = Result<T>>,
) -> Result<T> {
    if Handle::try_current().is_err() {
        return Err(Error::NoRuntime);
    }

    timeout(after, call).await.unwrap_or_else(|_| {
        Err(Error::Timeout {
            driver: driver.capabilities().driver,
            operation,
            after,
        })
    })
}

/// The records of one backend. A method that is given no records makes no call.
#[derive(Clone, Copy)]
pub(crate) struct Store<'a> {
    driver: &'a dyn Driver,
    backend: &'a dyn StateStore,
    combiners: &'a Combiners,
    deadline: Duration,
}

impl<'a> Store<'a> {
    /// Returns `None` if the backend has no records.
    pub(crate) fn of(
        driver: &'a dyn Driver,
        combiners: &'a Combiners,
        deadline: Duration,
    ) -> Option<Self> {
        Some(Self {
            driver,
            backend: driver.state()?,
            combiners,
            deadline,
        })
    }

    /// Returns the store with a deadline of at least [`HANGING`], for work that no caller waits
    /// for.
    pub(crate) fn patient(self) -> Self {
        let deadline = self.deadline.max(HANGING);
        Self { deadline, ..self }
    }

    /// Awaits work that has one deadline for all of its calls.
    pub(crate) async fn within<T>(
        self,
        operation: &'static str,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        within(self.driver, operation, self.deadline, call).await
    }

    /// Reads records as they are stored, in the order of their keys.
    pub(crate) async fn read(self, keys: &[RecordKey]) -> Result<Vec<Option<Record>>> {
        if shared::is_sharing() {
            Box::pin(self.read_all_shared(keys.to_vec())).await
        } else {
            self.read_alone(keys).await
        }
    }

    async fn read_alone(self, keys: &[RecordKey]) -> Result<Vec<Option<Record>>> {
        let mut records = Vec::with_capacity(keys.len());
        for keys in keys.chunks(MAX_READS) {
            records.extend(self.within(READ, self.backend.read(keys.to_vec())).await?);
        }
        Ok(records)
    }

    /// Like [`read`](Self::read). A key may be given twice.
    pub(crate) async fn read_repeated(self, keys: &[RecordKey]) -> Result<Vec<Option<Record>>> {
        let mut distinct = keys.to_vec();
        distinct.sort_unstable();
        distinct.dedup();

        let records = self.read(&distinct).await?;
        let find = |key| records.get(distinct.binary_search(key).ok()?)?.clone();
        Ok(keys.iter().map(find).collect())
    }

    pub(crate) async fn read_one(self, key: &RecordKey) -> Result<Option<Record>> {
        Ok(self.read(std::slice::from_ref(key)).await?.pop().flatten())
    }

    /// Reads and decodes one record.
    pub(crate) async fn get<T: DeserializeOwned>(self, key: &RecordKey) -> Result<Option<T>> {
        decode(key, self.read_one(key).await?.as_ref())
    }

    /// Reads and decodes records, in the order of their keys.
    pub(crate) async fn get_all<T: DeserializeOwned>(
        self,
        keys: &[RecordKey],
    ) -> Result<Vec<Option<T>>> {
        let records = iter::zip(keys, self.read(keys).await?);
        records
            .map(|(key, record)| decode(key, record.as_ref()))
            .collect()
    }

    /// Writes records, and returns for each whether its condition was met.
    pub(crate) async fn write<W: Into<RecordWrite>>(self, writes: Vec<W>) -> Result<Vec<bool>> {
        if shared::is_sharing() {
            Box::pin(self.write_shared(writes)).await
        } else {
            self.write_alone(writes).await
        }
    }

    async fn write_alone<W: Into<RecordWrite>>(self, writes: Vec<W>) -> Result<Vec<bool>> {
        let mut rest: Vec<RecordWrite> = writes.into_iter().map(Into::into).collect();
        let mut done = Vec::with_capacity(rest.len());

        let alarm = self.alarm_for(&rest);
        let alarmed_at = alarm.is_some().then(Instant::now);
        rest.extend(alarm);

        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(MAX_WRITES).take_while(|write| {
                bytes += write.record.as_ref().map_or(0, |record| record.value.len());
                bytes <= MAX_BYTES
            });
            let count = fitting.count().max(1);

            let write = self.backend.write(rest.drain(..count).collect());
            let outcomes = self.within(WRITE, write).await?;
            done.extend(outcomes.iter().map(|one| *one == WriteOutcome::Done));
        }

        if alarmed_at.is_some() {
            // The last outcome belongs to the alarm, which the caller has not asked for.
            done.pop();
            *self.combiners.alarmed_at.lock() = alarmed_at;
            self.driver.announce_alarm();
        }

        Ok(done)
    }

    /// Writes one record, and returns whether its condition was met.
    pub(crate) async fn write_one(self, write: impl Into<RecordWrite>) -> Result<bool> {
        Ok(self.write(vec![write.into()]).await? == [true])
    }

    /// Stores a new record in the program's transaction, as [`StateStore::insert_in`] does. It has
    /// no deadline, since it may wait for another transaction, and a dropped call would leave the
    /// connection in an unknown state.
    pub(crate) async fn insert_in(
        self,
        connection: &mut crate::driver::transaction::Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: crate::driver::Lifetime,
    ) -> Result<bool> {
        self.backend
            .insert_in(connection, key, record, lifetime)
            .await
    }

    /// Reads a value on the connection of the program's transaction.
    pub(crate) async fn get_in<T: serde::de::DeserializeOwned>(
        self,
        connection: &mut crate::driver::transaction::Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<T>> {
        decode(key, self.backend.read_in(connection, key).await?.as_ref())
    }

    /// Reads the value that has kept [`insert_in`](Self::insert_in) from storing another.
    pub(crate) async fn get_found_in<T: serde::de::DeserializeOwned>(
        self,
        connection: &mut crate::driver::transaction::Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<T>> {
        let record = self.backend.read_found_in(connection, key).await?;
        decode(key, record.as_ref())
    }

    /// Like [`write`](Self::write), but no write takes effect before those of the earlier steps.
    /// Steps share a call if the backend keeps their order.
    pub(crate) async fn write_in_order(
        self,
        steps: impl IntoIterator<Item = Vec<Write>>,
    ) -> Result<Vec<bool>> {
        let mut call = Vec::new();
        let mut done = Vec::new();

        for step in steps {
            if call.len() + step.len() > self.backend.ordered_writes() {
                done.extend(self.write_alone(mem::take(&mut call)).await?);
            }
            call.extend(step);
        }

        done.extend(self.write_alone(call).await?);
        Ok(done)
    }

    /// Changes some bytes of a record, as [`StateStore::patch`] does.
    pub(crate) async fn patch(self, patch: RecordPatch) -> Result<Option<Record>> {
        self.within(WRITE, self.backend.patch(patch)).await
    }

    /// Deletes records whose keys are never written again.
    pub(crate) async fn forget(self, keys: &[RecordKey]) -> Result<()> {
        if shared::is_sharing() {
            Box::pin(self.forget_shared(keys.to_vec())).await
        } else {
            self.forget_alone(keys).await
        }
    }

    async fn forget_alone(self, keys: &[RecordKey]) -> Result<()> {
        for keys in keys.chunks(MAX_WRITES) {
            self.within(WRITE, self.backend.forget(keys.to_vec()))
                .await?;
        }
        Ok(())
    }

    /// Returns a page of the [listed](Write::listed) records of a kind, sorted by id.
    pub(crate) async fn list(
        self,
        kind: RecordKind,
        page: PageRequest,
    ) -> Result<Page<(RecordKey, Record)>> {
        let Page { items, next } = self
            .within(READ, self.backend.list(kind.name, page))
            .await?;

        let with_key = |(id, record)| (kind.key(id), record);
        let items = items.into_iter().map(with_key).collect();
        Ok(Page { items, next })
    }

    /// Returns all listed records of a kind with their ids. Logs and leaves out those that this
    /// program cannot read.
    pub(crate) async fn list_all<T: DeserializeOwned>(
        self,
        kind: RecordKind,
    ) -> Result<Vec<(String, Versioned<T>)>> {
        let mut all = Vec::new();
        let mut pages = Pages::of(100);
        while let Some(records) = pages.next(|page| self.list(kind, page)).await? {
            for (key, record) in records {
                all.extend(Versioned::decode_or_warn(&key, &record).map(|found| (key.id, found)));
            }
        }

        Ok(all)
    }

    /// Returns a page of the records of all kinds, as [`StateStore::scan`] does.
    pub(crate) async fn scan(self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.within(READ, self.backend.scan(page)).await
    }
}

/// Decodes a record that may be missing.
pub(crate) fn decode<T: DeserializeOwned>(
    key: &RecordKey,
    record: Option<&Record>,
) -> Result<Option<T>> {
    let found = record.map(|record| Versioned::decode(key, record));
    Ok(found.transpose()?.map(|found| found.value))
}
