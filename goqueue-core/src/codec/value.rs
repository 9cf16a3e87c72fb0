//! The values of handlers in records.

use std::time::Duration;

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, Error as _},
};
use serde_json::value::RawValue;

use super::{Codecs, DecodeError, Encoded, without_values};
use crate::{
    error::Error,
    job::{JobError, to_json},
};

/// The maximum size of an output as JSON, in bytes: 48 KiB. If it is encrypted, 45 KiB.
pub const MAX_OUTPUT: usize = 48 * 1024;
/// The maximum size of such a value once it is encoded. The rest of a record is for its other
/// fields.
pub(crate) const MAX_ENCODED: usize = 61 * 1024;

/// For how long a job is left to other workers if this one cannot decode one of its values.
const WITHOUT_KEY: Duration = Duration::from_secs(30);

/// An output, or the value of a step or a signal. Exactly one field is set. So a release without
/// codecs finds `value` missing, and never mistakes the encoded text for the value.
///
/// Records with further fields repeat these two, since serde cannot flatten raw JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredValue {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encoded: Option<Encoded>,
}

/// Deserializes a field for which `null` is a value.
pub(crate) fn present<'de, D: Deserializer<'de>>(
    field: D,
) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

/// Deserializes a stored value. A reader that asks for `()` wants no value, so it keeps working when
/// a deploy gives the job that it waits for an output.
pub(crate) fn from_json<T: DeserializeOwned>(json: &RawValue) -> serde_json::Result<T> {
    // `TypeId` would need `T: 'static`, which the released signatures do not ask for.
    let wants_nothing = std::any::type_name::<T>() == std::any::type_name::<()>();
    serde_json::from_str(if wants_nothing { "null" } else { json.get() })
}

impl Default for StoredValue {
    /// Returns `null`.
    fn default() -> Self {
        Self {
            value: Some(Box::default()),
            encoded: None,
        }
    }
}

impl StoredValue {
    /// Serializes and encodes the value of a handler. `what` names it in errors, which are
    /// permanent unless a codec fails.
    pub(crate) fn new(
        codecs: &Codecs,
        what: &str,
        value: &impl Serialize,
    ) -> Result<Self, JobError> {
        Self::of_serialized(codecs, what, to_json(value))
    }

    /// Like [`new`](Self::new), for a value that is serialized already.
    pub(crate) fn of_serialized(
        codecs: &Codecs,
        what: &str,
        json: serde_json::Result<Box<RawValue>>,
    ) -> Result<Self, JobError> {
        let too_large = |how: &str, size: usize, limit: usize| {
            let error = format!("{what} is too large: {size} bytes{how}, limit is {limit}");
            Err(JobError::permanent(error))
        };

        let json = json
            .map_err(|error| JobError::permanent(format!("failed to serialize {what}: {error}")))?;
        if json.get().len() > MAX_OUTPUT {
            return too_large("", json.get().len(), MAX_OUTPUT);
        }

        let stored = Self::of_json(codecs, json)
            .map_err(|error| JobError::from(format!("failed to encode {what}: {error}")))?;
        match stored.encoded_size() {
            size if size > MAX_ENCODED => too_large(" once encoded", size, MAX_ENCODED),
            _ => Ok(stored),
        }
    }

    /// Encodes JSON of any size.
    pub(crate) fn of_json(
        codecs: &Codecs,
        json: Box<RawValue>,
    ) -> Result<Self, super::EncodeError> {
        let encoded = codecs.encode_text(json.get())?;
        let value = encoded.is_none().then_some(json);
        Ok(Self { value, encoded })
    }

    /// Returns the labels, separated by commas. Empty for a plain value.
    pub(crate) fn labels(&self) -> &str {
        self.encoded.as_ref().map_or("", Encoded::labels)
    }

    /// Returns zero for a plain value.
    pub(crate) fn encoded_size(&self) -> usize {
        self.encoded.as_ref().map_or(0, |text| text.as_str().len())
    }

    pub(crate) fn json(&self, codecs: &Codecs) -> Result<Box<RawValue>, DecodeError> {
        let json = match &self.encoded {
            Some(encoded) => RawValue::from_string(codecs.decode_text(encoded)?).ok(),
            None => self.value.clone(),
        };
        json.ok_or_else(|| DecodeError::Damaged("expected JSON".into()))
    }

    /// Returns the value for a caller outside a handler. `what` names it in errors.
    pub(crate) fn read<T: DeserializeOwned>(
        &self,
        codecs: &Codecs,
        what: String,
    ) -> Result<T, Error> {
        let json = self.json(codecs).map_err(|error| Error::Codec {
            action: format!("decode the {what}"),
            source: error.into(),
        })?;

        from_json(&json).map_err(|error| Error::Record {
            record: what,
            source: serde_json::Error::custom(without_values(&error, self.encoded.is_some())),
        })
    }

    /// Returns the value for a handler. Without the key, the error snoozes the job. Other errors
    /// are permanent.
    pub(crate) fn decode<T: DeserializeOwned>(
        &self,
        codecs: &Codecs,
        what: &str,
    ) -> Result<T, JobError> {
        let json = self.json(codecs).map_err(|error| {
            if error.missing().is_none() {
                return JobError::permanent(format!("failed to decode {what}: {error}"));
            }
            tracing::warn!(%error, what, "failed to decode a value, leaving its job for another worker");
            JobError::snooze(WITHOUT_KEY)
        })?;

        from_json(&json).map_err(|error| {
            let error = without_values(&error, self.encoded.is_some());
            JobError::permanent(format!("failed to deserialize {what}: {error}"))
        })
    }
}
