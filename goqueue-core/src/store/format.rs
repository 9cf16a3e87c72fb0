//! The stored form of records: a JSON object whose field `v` is the oldest format that can read it.
//!
//! A new field does not raise `v`. Older programs ignore the field, and keep it when they change
//! the record.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, Error as _},
};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    driver::{MAX_RECORD, Record, RecordKey, WriteCondition},
    error::{Error, Result},
};

/// The format of new records. A record without `v` has this format too.
const FORMAT: u64 = 1;
/// The newest format that this program reads. Stored schedules and heads of rerun workflows may have
/// it. Its fields are those of [`FORMAT`], and a record keeps its format when it is changed.
const NEWEST: u64 = 2;
/// The field for the tags of a job, which any record may have.
const TAGS: &str = "with_tags";

/// A decoded record, with the stored one that a change of it depends on.
#[derive(Clone, Debug)]
pub(crate) struct Versioned<T> {
    pub(crate) stored: Record,
    pub(crate) value: T,
}

impl<T: DeserializeOwned> Versioned<T> {
    pub(crate) fn decode(key: &RecordKey, record: &Record) -> Result<Self> {
        let value = match newer_format(record) {
            None => serde_json::from_slice(&record.value),
            Some(format) => Err(serde_json::Error::custom(format!(
                "written by a newer version of goqueue: expected format {NEWEST} or less, got {format}"
            ))),
        };
        let value = value.map_err(|source| Error::Record {
            record: format!("{} {}", key.kind, key.id),
            source,
        })?;

        Ok(Self {
            stored: record.clone(),
            value,
        })
    }

    /// Decodes one of several records, which must not fail the others. Logs each problem once.
    pub(crate) fn decode_or_warn(key: &RecordKey, record: &Record) -> Option<Self> {
        static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

        let warn = |error: &Error| {
            if LOGGED.lock().insert(error.to_string()) {
                tracing::warn!(%error, "ignoring a record that this program cannot read");
            }
        };
        Self::decode(key, record).inspect_err(warn).ok()
    }
}

/// Returns the format that a record needs, if this program is too old for it.
pub(crate) fn newer_format(record: &Record) -> Option<u64> {
    format_of(record).filter(|format| *format > NEWEST)
}

fn format_of(record: &Record) -> Option<u64> {
    #[derive(Deserialize)]
    struct Head {
        v: u64,
    }

    let Head { v } = serde_json::from_slice(&record.value).ok()?;
    Some(v)
}

/// Encodes a new record. The types of records have nothing that cannot be encoded.
pub(crate) fn encode<T: Serialize>(value: &T) -> Record {
    #[derive(Serialize)]
    struct WithFormat<T> {
        v: u64,
        #[serde(flatten)]
        value: T,
    }

    Record::new(serde_json::to_vec(&WithFormat { v: FORMAT, value }).unwrap_or_default())
}

/// Encodes the value that replaces a stored record, and returns it with the condition of its write.
/// Fields that have not changed stay as they are, with all that this program does not know.
pub(super) fn replace<T: Serialize + DeserializeOwned>(
    stored: Option<&Record>,
    value: &T,
) -> (WriteCondition, Record) {
    let new = encode(value);
    match stored {
        None => (WriteCondition::Absent, new),
        Some(stored) => (
            WriteCondition::Version(stored.version),
            merge::<T>(stored, &new).unwrap_or(new),
        ),
    }
}

/// Returns whether a record has a field that a `T` would lose.
pub(super) fn has_unknown_fields<T: Serialize + DeserializeOwned>(stored: &Record) -> bool {
    let compare = || {
        let known = encode(&serde_json::from_slice::<T>(&stored.value)?);
        let known = fields(&known)?;
        serde_json::Result::Ok(fields(stored)?.keys().any(|name| !known.contains_key(name)))
    };
    compare().unwrap_or(true)
}

/// Adds tags to a record, unless it has no room for them.
pub(super) fn add_tags(record: &mut Record, tags: &[String]) {
    let tagged = with_field(record, TAGS, &tags);
    if let Some(value) = tagged.ok().filter(|value| value.len() <= MAX_RECORD) {
        record.value = value.into();
    }
}

fn with_field(record: &Record, name: &str, value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut fields = fields(record)?;
    let value = to_raw_value(value)?;
    fields.insert(name.into(), &value);
    serde_json::to_vec(&fields)
}

/// Returns whether a record was [written with a tag](super::Write::tagged).
pub(crate) fn has_tag(record: &Record, tag: &str) -> bool {
    let tags = || serde_json::from_str::<Vec<String>>(fields(record).ok()?.get(TAGS)?.get()).ok();
    tags().is_some_and(|tags| tags.iter().any(|own| own == tag))
}

fn fields(record: &Record) -> serde_json::Result<BTreeMap<String, &RawValue>> {
    serde_json::from_slice(&record.value)
}

fn merge<T: Serialize + DeserializeOwned>(
    stored: &Record,
    new: &Record,
) -> serde_json::Result<Record> {
    let known = encode(&serde_json::from_slice::<T>(&stored.value)?);
    let known = fields(&known)?;

    let mut merged = fields(new)?;
    for (name, as_stored) in fields(stored)? {
        let [before, after] = [&known, &merged].map(|all| all.get(&name).map(|json| json.get()));
        if before == after {
            merged.insert(name, as_stored);
        }
    }

    serde_json::to_vec(&merged).map(Record::new)
}
