//! Keys of batches and workflows. Each creator stores a whole definition under its own id, and the first one to claim the key
//! keeps it. So a key never leads to a mixture of two definitions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Batch, BatchId,
    definition::Definition,
    head::{Head, Kind},
    ledger::Ledger,
};
use crate::{
    driver::{RecordKey, RecordWrite, WriteCondition},
    error::Result,
    job::{check_key, hash_key},
    queue::Queue,
    state::Versioned,
};

#[derive(Serialize, Deserialize)]
struct Keyed {
    id: BatchId,
}

pub(super) fn check(key: &str) -> Result<()> {
    check_key("key of a batch or workflow", key)
}

/// A key may be longer than the id of a record.
fn record_key(kind: Kind, key: &str) -> RecordKey {
    RecordKey::new(
        "batchkey",
        format!("{}/{:032x}", kind.as_str(), hash_key(key)),
    )
}

impl Queue {
    /// Returns the batch with this [key](super::BatchBuilder::key), while it is kept. A batch from `into_job` is found once
    /// a worker has unpacked it.
    ///
    /// # Errors
    /// An invalid key, [`Error::Unsupported`](crate::Error::Unsupported) without a state store, or its error.
    pub async fn batch_by_key(&self, key: impl AsRef<str>) -> Result<Option<Batch>> {
        self.find_by_key(Kind::Batch, key.as_ref()).await
    }

    pub(crate) async fn find_by_key(&self, kind: Kind, key: &str) -> Result<Option<Batch>> {
        check(key)?;
        // This ledger only lends its calls.
        let any = Ledger::new(self, BatchId(uuid::Uuid::nil()));
        let Some(Versioned {
            value: Keyed { id },
            ..
        }) = any.read(record_key(kind, key)).await?
        else {
            return Ok(None);
        };
        let head = any.other(id).head().await?;
        Ok(head.map(|_| Batch {
            kind,
            ..self.batch_by_id(id)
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
        let (kind, dependents) = (definition.head.kind, definition.dependents.len());
        let (mut definition, mut conflicts) = (Some(definition), 0);
        loop {
            let found = self.read::<Keyed>(record_key(kind, key)).await?;
            if let Some(found) = &found {
                let holder = self.other(found.value.id);
                if let Some(head) = holder.head().await? {
                    if !head.is_sealed {
                        holder.write(&[holder.listing(kind)]).await?;
                    }
                    if holder.id != self.id && definition.is_none() {
                        self.delete(vec![self.head_key()]).await?;
                        self.delete_definition(kind, dependents).await?;
                    }
                    return Ok((holder, head));
                }
            }
            if let Some(definition) = definition.take() {
                self.create(definition, None).await?;
            } else if found
                .as_ref()
                .is_some_and(|found| found.value.id == self.id)
            {
                // This creator was so slow that a timer has deleted its records.
                return Err(self.unknown(kind));
            }
            let (stored, own) = (
                found.as_ref().map(|found| &found.stored),
                Keyed { id: self.id },
            );
            self.swap(record_key(kind, key), stored, &own, &mut conflicts)
                .await?;
        }
    }

    /// Returns the write that frees the key of this batch. `None` if it has none, or another batch has claimed it.
    pub(super) async fn key_removal(&self, head: &Head) -> Result<Option<RecordWrite>> {
        let Some(key) = head.key.as_ref().map(|key| record_key(head.kind, key)) else {
            return Ok(None);
        };
        let found = self.read::<Keyed>(key.clone()).await?;
        let own = found.filter(|found| found.value.id == self.id);
        Ok(own.map(|own| RecordWrite::new(key, WriteCondition::Version(own.stored.version), None)))
    }
}
