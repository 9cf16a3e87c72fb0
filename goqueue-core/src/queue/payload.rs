//! The payload of a job that is enqueued by name, without its type.

use serde_json::{Value, value::RawValue};

/// An untyped payload: JSON as a [`Value`] or as text.
///
/// Text is parsed as JSON, not stored as a JSON string. Enqueuing invalid JSON is an error. A
/// byte-order mark is ignored.
#[derive(Debug)]
pub struct RawPayload(pub(super) Result<Box<RawValue>, serde_json::Error>);

impl From<Value> for RawPayload {
    fn from(value: Value) -> Self {
        Self(serde_json::value::to_raw_value(&value))
    }
}

impl From<Box<RawValue>> for RawPayload {
    fn from(json: Box<RawValue>) -> Self {
        Self(Ok(json))
    }
}

impl From<String> for RawPayload {
    fn from(mut json: String) -> Self {
        if json.starts_with('\u{feff}') {
            json.remove(0);
        }
        Self(RawValue::from_string(json))
    }
}

impl From<&str> for RawPayload {
    fn from(json: &str) -> Self {
        json.to_owned().into()
    }
}
