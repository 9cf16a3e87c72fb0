use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::{JobError, to_json};

/// The maximum size of an output as JSON, in bytes: 48 KiB.
pub const MAX_OUTPUT: usize = 48 * 1024;

/// A value of a handler: an output, or the result of a step. `what` names it in errors, which are permanent.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredValue {
    pub(crate) value: Box<RawValue>,
}

impl StoredValue {
    pub(crate) fn new(what: &str, value: &impl Serialize) -> Result<Self, JobError> {
        let value = to_json(value)
            .map_err(|error| JobError::permanent(format!("failed to serialize {what}: {error}")))?;
        let size = value.get().len();
        if size > MAX_OUTPUT {
            return Err(JobError::permanent(format!(
                "{what} is too large: {size} bytes, limit is {MAX_OUTPUT}"
            )));
        }
        Ok(Self { value })
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, what: &str) -> Result<T, JobError> {
        serde_json::from_str(self.value.get())
            .map_err(|error| JobError::permanent(format!("failed to deserialize {what}: {error}")))
    }
}
