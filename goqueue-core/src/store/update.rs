//! Optimistic updates: read a record, change it, and write it unless another caller has written it
//! meanwhile. After such a conflict, start over.

use std::{iter, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use super::{Store, Write, decode, format::has_unknown_fields};
use crate::{
    driver::{Record, RecordKey, RecordWrite},
    error::Result,
    retry::jitter,
};

/// How one attempt to change records has ended.
#[derive(Debug)]
pub(crate) enum Attempt<R, S> {
    Done(R),
    /// Another writer was faster. Has the state for the next attempt.
    Conflict(S),
}

/// Repeats an attempt until it meets no conflict. Mutable data passes from one attempt to the next
/// as `state`, since an `Fn` closure cannot lend it to its futures.
///
/// The second attempt follows at once, since the winner has just left the record. After that the
/// pauses are random, and their range doubles from 4 ms to a second, so that competing writers
/// spread out.
pub(crate) async fn until_written<R, S, F: Future<Output = Result<Attempt<R, S>>>>(
    mut state: S,
    attempt: impl Fn(S) -> F,
) -> Result<R> {
    let began = Instant::now();
    let mut conflicts = 0_u32;

    loop {
        state = match attempt(state).await? {
            Attempt::Done(result) => return Ok(result),
            Attempt::Conflict(state) => state,
        };

        conflicts = (conflicts + 1).min(10);
        if conflicts > 1 {
            sleep(jitter(Duration::from_millis(1 << conflicts), began)).await;
        }
    }
}

/// A record that was read in order to change it.
#[derive(Debug)]
pub(crate) struct Entry<T> {
    key: RecordKey,
    stored: Option<Record>,
    /// The default if there is no record.
    pub(crate) value: T,
}

impl<T: DeserializeOwned + Default> Entry<T> {
    pub(crate) fn of(key: RecordKey, stored: Option<Record>) -> Result<Self> {
        let value = decode(&key, stored.as_ref())?.unwrap_or_default();
        Ok(Self { key, stored, value })
    }
}

impl<T: Serialize + DeserializeOwned> Entry<T> {
    pub(crate) fn exists(&self) -> bool {
        self.stored.is_some()
    }

    pub(crate) fn stored(&self) -> Option<&Record> {
        self.stored.as_ref()
    }

    /// Returns the write that stores `value`, unless the record has changed since it was read.
    pub(crate) fn write(&self) -> Write {
        Write::replace(self.key.clone(), self.stored.as_ref(), &self.value)
    }

    /// Returns the write that deletes the record, unless there is none or it has fields of a newer
    /// release.
    pub(crate) fn deletion(&self) -> Option<Write> {
        let stored = self.stored.as_ref()?;
        (!has_unknown_fields::<T>(stored))
            .then(|| Write::delete_if(self.key.clone(), stored.version))
    }
}

impl Store<'_> {
    pub(crate) async fn entry<T: DeserializeOwned + Default>(
        self,
        key: RecordKey,
    ) -> Result<Entry<T>> {
        self.entry_from(key, None).await
    }

    /// Makes no call if the record is `known`. That may be outdated, which only a write finds out.
    pub(crate) async fn entry_from<T: DeserializeOwned + Default>(
        self,
        key: RecordKey,
        known: Option<Record>,
    ) -> Result<Entry<T>> {
        let stored = match known {
            Some(known) => Some(known),
            None => self.read_one(&key).await?,
        };
        Entry::of(key, stored)
    }

    /// Changes a record. `change` returns what to write, if anything, and the result for the
    /// caller. After a conflict it is called again with the newer record.
    pub(crate) async fn update<T, R, F>(
        self,
        key: RecordKey,
        change: impl Fn(Entry<T>) -> F,
    ) -> Result<R>
    where
        T: DeserializeOwned + Default,
        F: Future<Output = Result<(Option<Write>, R)>>,
    {
        self.update_from(key, None, change).await
    }

    /// Like [`update`](Self::update), but saves the read if the record is still `known`.
    pub(crate) async fn update_from<T, R, F>(
        self,
        key: RecordKey,
        known: Option<Record>,
        change: impl Fn(Entry<T>) -> F,
    ) -> Result<R>
    where
        T: DeserializeOwned + Default,
        F: Future<Output = Result<(Option<Write>, R)>>,
    {
        let key = &key;
        let change = &change;

        until_written(known, |known| async move {
            let is_read = known.is_none();
            let (write, result) = change(self.entry_from(key.clone(), known).await?).await?;
            let is_done = match write {
                Some(write) => self.write_one(write).await?,
                None => is_read,
            };

            Ok(if is_done {
                Attempt::Done(result)
            } else {
                Attempt::Conflict(None)
            })
        })
        .await
    }

    /// Like [`update`](Self::update), for a listed record that is written whenever `change` changes
    /// its value.
    pub(crate) async fn edit<T, R>(
        self,
        key: RecordKey,
        change: impl Fn(&mut T) -> Result<R>,
    ) -> Result<R>
    where
        T: Serialize + DeserializeOwned + Default + Clone + PartialEq,
    {
        let change = &change;
        self.update(key, |mut entry: Entry<T>| async move {
            let before = entry.value.clone();
            let result = change(&mut entry.value)?;
            let write = (entry.value != before).then(|| entry.write().listed());
            Ok((write, result))
        })
        .await
    }

    /// Changes one record for each item, all with the same calls. `change` gets the stored record,
    /// and returns what to write, if anything. After an error, `items` has those that may not be
    /// done.
    pub(crate) async fn update_all<I, W: Into<RecordWrite>>(
        self,
        items: &mut Vec<I>,
        key: impl Fn(&I) -> RecordKey,
        change: impl Fn(&I, Option<&Record>) -> Result<Option<W>>,
    ) -> Result<()> {
        let key = &key;
        let change = &change;

        until_written(items, |items| async move {
            let keys: Vec<_> = items.iter().map(key).collect();
            let mut writes = Vec::new();
            let mut is_written = Vec::new();
            let records = self.read(&keys).await?;
            for (item, stored) in iter::zip(&*items, records) {
                let write = change(item, stored.as_ref())?;
                is_written.push(write.is_some());
                writes.extend(write);
            }

            let mut done = self.write(writes).await?.into_iter();
            let mut is_written = is_written.into_iter();
            items.retain(|_| is_written.next() == Some(true) && done.next() == Some(false));

            Ok(if items.is_empty() {
                Attempt::Done(())
            } else {
                Attempt::Conflict(items)
            })
        })
        .await
    }

    /// Lets those of these records that exist expire after `keep`. Skips a record that is changed
    /// at the same time.
    pub(crate) async fn renew(self, keys: &[RecordKey], keep: Duration) -> Result<()> {
        // Read few records at a time, since they may be large.
        for keys in keys.chunks(100) {
            let records = iter::zip(keys, self.read(keys).await?);
            let writes = Vec::from_iter(records.filter_map(|(key, stored)| {
                Some(Write::renew(key.clone(), &stored?).expires_in(keep))
            }));
            self.write(writes).await?;
        }

        Ok(())
    }
}
