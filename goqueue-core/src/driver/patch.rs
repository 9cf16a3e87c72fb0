//! A change of some bytes of a record.

use std::time::Duration;

use bytes::Bytes;

use super::{Record, RecordKey, RecordWrite, WriteCondition};

/// The argument of [`StateStore::patch`](super::StateStore::patch). Positions count bytes from 0.
/// In each list they ascend, and no two parts overlap.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RecordPatch {
    /// The record to change.
    pub key: RecordKey,
    /// The bytes that the value must have at these positions.
    pub expected: Vec<(usize, Bytes)>,
    /// The bytes to write at these positions. The value must reach to the end of the last ones.
    pub changes: Vec<(usize, Bytes)>,
    /// The new version, and the value to store if there is no such record.
    pub record: Record,
    /// The time after which the record no longer exists. It never wakes.
    pub expires_in: Duration,
}

impl RecordPatch {
    /// Creates a patch that expects and changes no bytes.
    #[must_use]
    pub fn new(key: RecordKey, record: Record, expires_in: Duration) -> Self {
        Self {
            key,
            expected: Vec::new(),
            changes: Vec::new(),
            record,
            expires_in,
        }
    }

    /// Returns the position after the last byte to write.
    #[must_use]
    pub fn end(&self) -> usize {
        self.changes.last().map_or(0, |(at, new)| at + new.len())
    }

    /// Returns the record with the new version and this value.
    #[must_use]
    pub fn result(&self, value: impl Into<Bytes>) -> Record {
        Record {
            version: self.record.version,
            value: value.into(),
        }
    }

    /// Returns the write that applies the patch to the stored record. `None` if the record lacks
    /// the expected bytes, or is too short.
    #[must_use]
    pub fn to_write(&self, stored: Option<&Record>) -> Option<RecordWrite> {
        let mut record = self.record.clone();
        let mut condition = WriteCondition::Absent;

        if let Some(stored) = stored {
            let has = |(at, part): &(usize, Bytes)| {
                stored.value.get(*at..at + part.len()) == Some(&part[..])
            };
            if !self.expected.iter().all(has) {
                return None;
            }

            let mut value = stored.value.to_vec();
            for (at, new) in &self.changes {
                value.get_mut(*at..at + new.len())?.copy_from_slice(new);
            }
            (record.value, condition) = (value.into(), WriteCondition::Version(stored.version));
        }

        let mut write = RecordWrite::new(self.key.clone(), condition, Some(record));
        write.expires_in = Some(self.expires_in);
        Some(write)
    }
}
