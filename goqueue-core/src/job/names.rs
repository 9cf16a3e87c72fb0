//! Validation of names and keys.
//!
//! The rules are those of the strictest backend, so that a valid name works with every driver.

use std::{borrow::Cow, fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::error::{Error, Result};

/// The maximum length of a queue name in bytes. Leaves room for a prefix and a suffix within the 80
/// characters of SQS.
pub const MAX_QUEUE_NAME: usize = 64;
/// The maximum length of a job name in bytes.
pub const MAX_JOB_NAME: usize = 128;
/// The maximum length of an ordering key or a unique key in bytes. A key is not empty, has no
/// control characters, and is compared exactly.
pub const MAX_KEY: usize = 256;
/// The maximum length of a header name in bytes.
pub const MAX_HEADER_NAME: usize = 128;

/// The default queue.
pub const DEFAULT_QUEUE: &str = "default";

/// A valid queue name: 1 to 64 ASCII letters, digits, `_`, `-` or `.`.
///
/// Cheap to clone.
///
/// ```
/// # use goqueue_core::QueueName;
/// assert!(QueueName::new("mail").is_ok());
/// assert_eq!(
///     QueueName::new("mail queue").unwrap_err().to_string(),
///     "invalid queue name `mail queue`: expected 1 to 64 ASCII letters, digits, `_`, `-` or `.`",
/// );
/// ```
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueName(Arc<str>);

impl QueueName {
    /// Validates a name.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the name is empty, too long or contains other characters.
    pub fn new(name: impl AsRef<str>) -> Result<Self> {
        let name = name.as_ref();
        if is_name(name, MAX_QUEUE_NAME, b"_-.") {
            Ok(Self(name.into()))
        } else {
            Err(Error::Invalid {
                what: "queue name",
                given: name.into(),
                allowed: "1 to 64 ASCII letters, digits, `_`, `-` or `.`",
            })
        }
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl AsRef<str> for QueueName {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for QueueName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Serialize for QueueName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for QueueName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

        let Text(name) = Text::deserialize(deserializer)?;
        Self::new(name).map_err(de::Error::custom)
    }
}

impl TryFrom<String> for QueueName {
    type Error = Error;

    fn try_from(name: String) -> Result<Self> {
        Self::new(name)
    }
}

impl From<QueueName> for String {
    fn from(name: QueueName) -> Self {
        name.as_str().to_owned()
    }
}

/// Rejects a job name that is not 1 to 128 ASCII letters, digits, `_`, `-`, `.`, `:` or `/`.
pub(crate) fn check_job_name(name: &str) -> Result<()> {
    if is_name(name, MAX_JOB_NAME, b"_-.:/") {
        return Ok(());
    }

    Err(Error::Invalid {
        what: "job name",
        given: name.into(),
        allowed: "1 to 128 ASCII letters, digits, `_`, `-`, `.`, `:` or `/`",
    })
}

/// Rejects a key that is empty, longer than 256 bytes or contains control characters.
pub(crate) fn check_key(what: &'static str, key: &str) -> Result<()> {
    if (1..=MAX_KEY).contains(&key.len()) && !key.chars().any(char::is_control) {
        return Ok(());
    }

    Err(Error::Invalid {
        what,
        given: key.into(),
        allowed: "1 to 256 bytes without control characters",
    })
}

/// Rejects a header name that is not 1 to 128 ASCII letters, digits, `_`, `-` or `.`.
pub(crate) fn check_header(name: &str) -> Result<()> {
    if is_name(name, MAX_HEADER_NAME, b"_-.") {
        return Ok(());
    }

    Err(Error::Invalid {
        what: "header name",
        given: name.into(),
        allowed: "1 to 128 ASCII letters, digits, `_`, `-` or `.`",
    })
}

fn is_name(name: &str, longest: usize, others: &[u8]) -> bool {
    (1..=longest).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || others.contains(&b))
}
