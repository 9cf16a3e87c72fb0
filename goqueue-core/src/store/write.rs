//! What to write, and for how long.

use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};

use super::format::{add_tags, encode, replace};
use crate::driver::{Record, RecordKey, RecordWrite, WriteCondition};

/// Backends list exactly those records that have no expiry. So a record that should neither be
/// listed nor expire gets this expiry of ten years.
pub(crate) const UNTIL_DELETED: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// A change of one record. Unless a method says otherwise, the record is not listed, does not
/// expire and does not wake.
///
/// Its version is a random number that is chosen here. So repeating a write whose reply was lost is
/// harmless, and a record that was deleted and created again never has a former version.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    write: RecordWrite,
    is_listed: bool,
}

impl Write {
    /// Writes bytes as they are. `None` deletes the record.
    pub(crate) fn raw(key: RecordKey, condition: WriteCondition, record: Option<Record>) -> Self {
        Self {
            write: RecordWrite::new(key, condition, record),
            is_listed: false,
        }
    }

    /// Stores a value, whatever the record had before.
    pub(crate) fn set(key: RecordKey, value: &impl Serialize) -> Self {
        Self::raw(key, WriteCondition::Always, Some(encode(value)))
    }

    /// Stores a value unless the record exists.
    pub(crate) fn insert(key: RecordKey, value: &impl Serialize) -> Self {
        Self::raw(key, WriteCondition::Absent, Some(encode(value)))
    }

    /// Stores a value if the record is still `stored`. Keeps the fields that this program does not
    /// know.
    pub(crate) fn replace<T: Serialize + DeserializeOwned>(
        key: RecordKey,
        stored: Option<&Record>,
        value: &T,
    ) -> Self {
        let (condition, record) = replace(stored, value);
        Self::raw(key, condition, Some(record))
    }

    /// Stores the same bytes again if the record is still `stored`, to give it a new expiry or wake
    /// time.
    pub(crate) fn renew(key: RecordKey, stored: &Record) -> Self {
        let again = Record::new(stored.value.clone());
        Self::raw(key, WriteCondition::Version(stored.version), Some(again))
    }

    /// Deletes a record, whatever it has.
    pub(crate) fn delete(key: RecordKey) -> Self {
        Self::raw(key, WriteCondition::Always, None)
    }

    /// Deletes a record if it still has this version.
    pub(crate) fn delete_if(key: RecordKey, version: u64) -> Self {
        Self::raw(key, WriteCondition::Version(version), None)
    }

    /// Lets [`Store::list`](super::Store::list) return the record. No backend lists a record that
    /// also expires.
    pub(crate) fn listed(mut self) -> Self {
        self.is_listed = true;
        self
    }

    /// Lets the record disappear after this time.
    pub(crate) fn expires_in(mut self, time: impl Into<Option<Duration>>) -> Self {
        self.write.expires_in = time.into();
        self
    }

    /// Lets [`Store::due`](super::Store::due) return the record after this time.
    pub(crate) fn wakes_in(mut self, time: impl Into<Option<Duration>>) -> Self {
        self.write.wakes_in = time.into();
        self
    }

    /// Adds the tags of the job whose data the record contains. `erase` finds the record by these
    /// tags, however the job has ended.
    pub(crate) fn tagged(mut self, tags: &[String]) -> Self {
        if let Some(record) = self.write.record.as_mut().filter(|_| !tags.is_empty()) {
            add_tags(record, tags);
        }
        self
    }

    /// Returns the record as it will be stored.
    pub(crate) fn record(&self) -> Option<&Record> {
        self.write.record.as_ref()
    }
}

impl From<Write> for RecordWrite {
    fn from(
        Write {
            mut write,
            is_listed,
        }: Write,
    ) -> Self {
        if write.record.is_some() && !is_listed {
            write.expires_in.get_or_insert(UNTIL_DELETED);
        }
        write
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_record_is_stored_without_an_expiry() {
        let key = crate::store::TURN.key("a");
        let hour = Duration::from_secs(3600);
        let write = Write::raw(key.clone(), WriteCondition::Always, Some(Record::new("{}")));
        let expiry = |write: Write| RecordWrite::from(write).expires_in;

        assert_eq!(expiry(write.clone().listed()), None);
        assert_eq!(expiry(write.clone().expires_in(hour)), Some(hour));
        assert_eq!(expiry(write), Some(hour * 24 * 3650));
        assert_eq!(expiry(Write::delete(key)), None);
    }
}
