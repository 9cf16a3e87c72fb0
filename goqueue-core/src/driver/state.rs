//! The state store: small records with conditional writes, which all processes share.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use super::{Page, PageRequest, RecordPatch, random_token, transaction::Connection};
use crate::error::{Error, Result, capability};

/// The maximum size of a record's value in bytes: 64 KiB.
pub const MAX_RECORD: usize = 64 * 1024;

/// Small records that all processes share: paused queues, cancelled jobs, schedules, results.
///
/// Every call is a single step. Callers that wait for a change ask again. Times are given as
/// durations and judged by the clock of the backend. No call contains the same key twice.
#[async_trait]
pub trait StateStore: Send + Sync {
    /// Returns the records with these keys, in order. `None` if there is none or it has expired.
    ///
    /// # Errors
    /// If the backend cannot be reached. The same applies to all methods of this trait.
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>>;

    /// Changes records, each one completely or not at all, and returns one outcome for each.
    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>>;

    /// Returns those of these records whose time to wake has come. Each is returned to one caller
    /// only, and again after `hold`, unless it was written in the meantime.
    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords>;

    /// Lists the records of a kind that never expire, sorted by id.
    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>>;

    /// Lists the records of all kinds, in any order, for erasing and for moves. Each is returned
    /// as the write that creates it, with the times that are left. A record may be listed twice,
    /// and a page may be empty although there is a next one.
    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>>;

    /// Stores a record in the program's open transaction unless there is one with its key, and
    /// returns whether it did. Waits for another transaction that has stored the key. A record that
    /// has expired may count until it is removed. For
    /// [`JobContext::once_in`](crate::JobContext::once_in) and
    /// [`Signal::store_in`](crate::wait::Signal::store_in).
    ///
    /// The default returns [`Error::Unsupported`], and so does a store on another kind of database,
    /// without using the connection.
    async fn insert_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: Lifetime,
    ) -> Result<bool> {
        let _ = (connection, key, record, lifetime);
        Err(Error::Unsupported {
            driver: std::any::type_name::<Self>(),
            capability: capability::ONCE_IN,
        })
    }

    /// Reads a record on the connection of the program's open transaction. Behind a pooler, that may
    /// be the only connection that the program gets.
    ///
    /// Only called if the store is on the database of the queues. The default uses
    /// [`read`](StateStore::read) instead.
    async fn read_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<Record>> {
        let _ = connection;
        Ok(self.read(vec![key.clone()]).await?.pop().flatten())
    }

    /// Reads the record that [`insert_in`](StateStore::insert_in) has just found in this
    /// transaction. The default is [`read_in`](StateStore::read_in).
    async fn read_found_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<Record>> {
        self.read_in(connection, key).await
    }

    /// Deletes records whose keys are never written again. A store that keeps a separate list for
    /// [`list`](StateStore::list) can then remove them from it without a race.
    async fn forget(&self, keys: Vec<RecordKey>) -> Result<()> {
        let delete = |key| RecordWrite::new(key, WriteCondition::Always, None);
        self.write(keys.into_iter().map(delete).collect())
            .await
            .map(drop)
    }

    /// Overwrites some bytes of a record, or creates it, and returns it as it then is. Returns
    /// `None` and changes nothing if the record is not as expected. A store that does this in one
    /// step lets many callers change different bytes at the same time.
    ///
    /// The default reads the record and writes it back. It also returns `None` if another caller
    /// has written in between.
    async fn patch(&self, patch: RecordPatch) -> Result<Option<Record>> {
        let stored = self.read(vec![patch.key.clone()]).await?.pop().flatten();
        let Some(write) = patch.to_write(stored.as_ref()) else {
            return Ok(None);
        };

        let record = write.record.clone();
        let is_done = self.write(vec![write]).await? == [WriteOutcome::Done];
        Ok(record.filter(|_| is_done))
    }

    /// Returns up to how many writes of one call keep their order, even if the call fails or its
    /// caller is killed: none takes effect before the earlier ones. A transaction has this
    /// property. The default is 1.
    fn ordered_writes(&self) -> usize {
        1
    }

    /// Sends up to 4,000 ASCII letters and digits to all that have
    /// [`announcements`](StateStore::announcements). They tell which records have changed, so that
    /// callers need not wait for their next poll. The default does nothing.
    async fn announce_changes(&self, text: String) -> Result<()> {
        let _ = text;
        Ok(())
    }

    /// Subscribes to the texts that any process [announces](StateStore::announce_changes) from now
    /// on. The default returns `None`.
    async fn announcements(&self) -> Result<Option<Box<dyn Announcements>>> {
        Ok(None)
    }
}

/// A subscription from [`StateStore::announcements`]. Dropping it ends it.
#[async_trait]
pub trait Announcements: Send {
    /// Waits for the next text. Texts may get lost. Returns `None` when the subscription has ended,
    /// for example with its connection.
    async fn next(&mut self) -> Option<String>;
}

/// The times of a record that [`StateStore::insert_in`] stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lifetime {
    /// It expires after this time, and never wakes.
    ExpiresIn(Duration),
    /// It wakes after this time, and never expires.
    WakesIn(Duration),
}

impl Lifetime {
    /// Returns the [`expires_in`](RecordWrite::expires_in) and the
    /// [`wakes_in`](RecordWrite::wakes_in) of such a record.
    #[must_use]
    pub fn times(self) -> [Option<Duration>; 2] {
        match self {
            Self::ExpiresIn(time) => [Some(time), None],
            Self::WakesIn(time) => [None, Some(time)],
        }
    }
}

/// Identifies a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RecordKey {
    /// What the record is about: up to 20 ASCII letters.
    pub kind: &'static str,
    /// The id among the records of this kind: 1 to 200 bytes, compared exactly.
    pub id: String,
}

impl RecordKey {
    /// Creates a key.
    #[must_use]
    pub fn new(kind: &'static str, id: impl Into<String>) -> Self {
        Self {
            kind,
            id: id.into(),
        }
    }

    /// Creates a key whose kind was read from a store. Each new kind stays in memory for good.
    #[must_use]
    pub fn stored(kind: &str, id: impl Into<String>) -> Self {
        static KINDS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

        let mut kinds = KINDS.lock();
        let known = kinds.get(kind).copied();
        let kind = known.unwrap_or_else(|| kind.to_owned().leak());
        kinds.insert(kind);

        Self::new(kind, id)
    }
}

/// A stored value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Changes with each write. Chosen at random by the writer, below 2^63, so that a record that
    /// was deleted and created again never has a former version.
    pub version: u64,
    /// The value, up to [`MAX_RECORD`] bytes.
    pub value: Bytes,
}

impl Record {
    /// Creates a record with a new version.
    #[must_use]
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self {
            version: random_token().cast_unsigned(),
            value: value.into(),
        }
    }
}

/// A change of one record.
#[derive(Clone, Debug)]
pub struct RecordWrite {
    /// The record to change.
    pub key: RecordKey,
    /// When to change it.
    pub condition: WriteCondition,
    /// The new value; `None` deletes the record.
    pub record: Option<Record>,
    /// The time after which the record no longer exists. `None` keeps it forever. It must not be
    /// lost earlier. With five years or more, a store may keep it until it is deleted.
    pub expires_in: Option<Duration>,
    /// The time after which [`due`](StateStore::due) returns the record. `None` means never.
    pub wakes_in: Option<Duration>,
}

impl RecordWrite {
    /// Creates a write of a record that never expires or wakes.
    #[must_use]
    pub fn new(key: RecordKey, condition: WriteCondition, record: Option<Record>) -> Self {
        Self {
            key,
            condition,
            record,
            expires_in: None,
            wakes_in: None,
        }
    }
}

/// When a write takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCondition {
    /// Always.
    Always,
    /// If there is no such record.
    Absent,
    /// If the record has this version.
    Version(u64),
}

/// The outcome of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The record is now as written. Repeating a write whose reply was lost also returns this.
    Done,
    /// The condition was not met, and nothing was changed.
    Conflict,
}

/// The records that [`StateStore::due`] returns.
#[derive(Clone, Debug)]
pub struct DueRecords {
    /// The current time by the clock of the backend.
    pub now: SystemTime,
    /// For each key, its record if it is due and no other caller has it.
    pub records: Vec<Option<Record>>,
    /// The time until the next of the other records is due, including those that another caller
    /// has.
    pub next: Option<Duration>,
}
