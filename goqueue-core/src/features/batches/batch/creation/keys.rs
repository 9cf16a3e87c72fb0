//! Keys of batches and workflows. Each creator stores a whole definition under its own id, and the
//! first one to claim the key keeps it. So a key never leads to a mixture of two definitions.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::definition::Definition;
use crate::{
    batch::{
        Batch, BatchId, BatchStart,
        end::{find::SETTLED_WITHIN, phase::KEEP_PENDING},
        records::{
            head::{Head, Kind},
            kinds,
            ledger::Ledger,
        },
    },
    driver::{NewJob, RecordKey},
    error::{Result, capability},
    job::{BATCH_KEY, Envelope, check_key, hash_key},
    queue::Queue,
    store::{Attempt, Write, decode, until_written},
};

#[derive(Serialize, Deserialize)]
struct Keyed {
    id: BatchId,
}

pub(crate) fn check(key: &str) -> Result<()> {
    check_key("key of a batch or workflow", key)
}

/// A key may be longer than the id of a record.
fn record_key(kind: Kind, key: &str) -> RecordKey {
    kinds::KEY.key(format!("{}/{:032x}", kind.as_str(), hash_key(key)))
}

fn packed_key(kind: Kind, key: &str) -> RecordKey {
    kinds::PACKED_KEY.key(record_key(kind, key).id)
}

impl Queue {
    /// Returns the batch with this [key](crate::batch::BatchBuilder::key), while it is kept. A
    /// batch from `into_job` is also found while it waits for a worker, except on SQS. If another process
    /// has enqueued it in a transaction, that may take a moment after the commit.
    ///
    /// # Errors
    /// An invalid key, [`Error::Unsupported`](crate::Error::Unsupported) without a state store, or
    /// its error.
    pub async fn batch_by_key(&self, key: impl AsRef<str>) -> Result<Option<Batch>> {
        self.find_by_key(Kind::Batch, key.as_ref()).await
    }

    pub(crate) async fn find_by_key(&self, kind: Kind, key: &str) -> Result<Option<Batch>> {
        check(key)?;
        let store = self.store(capability::BATCHES)?;
        let keys = [record_key(kind, key), packed_key(kind, key)];

        // A transaction notes the key in the background. On SQLite, that waits for its end.
        _ = timeout(SETTLED_WITHIN, self.finish_calls()).await;

        for Keyed { id } in store.get_all(&keys).await?.into_iter().flatten() {
            let batch = Batch {
                kind,
                ..self.batch_by_id(id)
            };

            // A packed job may have been rolled back, or cancelled without taking its key.
            if let Some((ledger, head)) = batch.find().await?
                && head.key.as_deref() == Some(key)
            {
                let id = ledger.id;
                return Ok(Some(Batch { id, ..batch }));
            }
        }
        Ok(None)
    }

    /// Returns a write that lets [`batch_by_key`](Self::batch_by_key) find the packed jobs among
    /// these, or `None` if there are none with a key. Other jobs only cost a look at their ids.
    ///
    /// The write may fail, since the batch is found anyway once it is unpacked.
    pub(crate) fn note_packed_keys(&self, jobs: &[NewJob]) -> Option<BoxFuture<'static, ()>> {
        let mut notes = BTreeMap::new();
        for job in jobs {
            if let Some(id) = BatchId::of_packed_job(job.id)
                && let Ok(packed) = Envelope::decode(&job.body)
                && packed.requires.iter().any(|word| word == BATCH_KEY)
                && let Ok(start) = BatchStart::of(&packed, &job.queue)
                && let Some(key) = start.key()
            {
                let key = packed_key(start.kind(), key);
                let keep = job
                    .delay
                    .saturating_add(Duration::from_millis(KEEP_PENDING));
                notes.insert(key.clone(), Write::set(key, &Keyed { id }).expires_in(keep));
            }
        }
        if notes.is_empty() || !self.can_look_up() {
            return None;
        }

        let queue = self.clone();
        Some(Box::pin(async move {
            if let Some(store) = queue.optional_store()
                && let Err(error) = store.write(Vec::from_iter(notes.into_values())).await
            {
                tracing::debug!(%error, "failed to note the key of a packed batch or workflow");
            }
        }))
    }
}

impl Ledger {
    /// Returns the batch that has this key, and creates it under this ledger's id if there is none.
    pub(crate) async fn claim(
        &self,
        key: &str,
        definition: Definition,
    ) -> Result<(Self, Arc<Head>)> {
        let kind = definition.head.kind;
        let dependents = definition.dependents.len();
        let store = self.store()?;
        let key = &record_key(kind, key);

        // An attempt gets `None` if an earlier attempt has already stored the definition.
        let claim = |definition: Option<Definition>| async move {
            let stored = store.read_one(key).await?;
            let holder = decode::<Keyed>(key, stored.as_ref())?.map(|keyed| keyed.id);

            if let Some(holder) = holder.map(|id| self.other(id))
                && let Some(head) = holder.head().await?
            {
                if !head.is_sealed {
                    store.write_one(holder.listing(kind)).await?;
                }
                if holder.id != self.id && definition.is_none() {
                    store.forget(&[self.head_key()]).await?;
                    self.delete_definition(kind, dependents).await?;
                }
                return Ok(Attempt::Done((holder, head)));
            }

            if let Some(definition) = definition {
                self.create(definition).await?;
            } else if holder == Some(self.id) {
                // This creator was so slow that a timer has deleted its records.
                return Err(self.unknown(kind));
            }

            let own = Write::replace(key.clone(), stored.as_ref(), &Keyed { id: self.id });
            store.write_one(own).await?;
            // The next attempt finds the holder: this batch, or one whose creator was faster.
            Ok(Attempt::Conflict(None))
        };

        until_written(Some(definition), claim).await
    }

    /// Claims the key for a creator that was lost before it could, unless the key is taken. The
    /// timer would otherwise delete the batch without running `on_end`.
    pub(crate) async fn finish_claim(&self, head: &Head) -> Result<()> {
        let Some(key) = head.key.as_ref().filter(|_| !head.is_sealed) else {
            return Ok(());
        };

        let store = self.store()?;
        let own = Write::insert(record_key(head.kind, key), &Keyed { id: self.id });
        store.write_one(own).await?;

        if self.key_removal(head).await?.is_some() {
            store.write_one(self.listing(head.kind)).await?;
        }
        Ok(())
    }

    /// Returns whether a stored batch has this key.
    pub(crate) async fn is_key_taken(&self, kind: Kind, key: &str) -> Result<bool> {
        match self.store()?.get(&record_key(kind, key)).await? {
            Some(Keyed { id }) => Ok(self.other(id).head().await?.is_some()),
            None => Ok(false),
        }
    }

    /// Notes that the packed batch with this id has become part of the one that had its key, so
    /// that it can be cancelled.
    pub(crate) async fn join(&self, holder: BatchId) -> Result<()> {
        let write = Write::set(self.joined_key(), &Keyed { id: holder });
        let keep = Duration::from_millis(KEEP_PENDING);
        self.store()?.write_one(write.expires_in(keep)).await?;
        Ok(())
    }

    /// Returns the batch that this one has [joined](Self::join).
    pub(crate) async fn joined(&self) -> Result<Option<Self>> {
        let joined = self.store()?.get::<Keyed>(&self.joined_key()).await?;
        Ok(joined.map(|keyed| self.other(keyed.id)))
    }

    fn joined_key(&self) -> RecordKey {
        kinds::JOINED.key(self.id.to_string())
    }

    /// Returns the write that frees the key of this batch. `None` if it has none, or another batch
    /// has claimed it.
    pub(crate) async fn key_removal(&self, head: &Head) -> Result<Option<Write>> {
        let Some(key) = head.key.as_ref().map(|key| record_key(head.kind, key)) else {
            return Ok(None);
        };

        let stored = self.store()?.read_one(&key).await?;
        let is_own =
            decode::<Keyed>(&key, stored.as_ref())?.is_some_and(|keyed| keyed.id == self.id);

        Ok(stored
            .filter(|_| is_own)
            .map(|own| Write::delete_if(key, own.version)))
    }
}
