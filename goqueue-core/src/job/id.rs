//! The id of a job.

use std::{
    fmt,
    str::FromStr,
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::Error;

/// The id of a job. A UUIDv7, so that ids sort by creation time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(Uuid);

impl JobId {
    /// Creates an id that sorts after all ids this process has created before.
    #[must_use]
    pub fn new() -> Self {
        Self(crate::system::ordered_uuid())
    }

    /// Returns how long ago the id was created. Zero if it contains no time.
    pub(crate) fn age(&self) -> Duration {
        let now = crate::system::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let created = self.0.get_timestamp().map(|time| time.to_unix());
        now.saturating_sub(created.map_or(now, |(seconds, nanos)| Duration::new(seconds, nanos)))
    }

    /// Returns the id as a UUID.
    #[must_use]
    pub fn as_uuid(&self) -> Uuid {
        self.0
    }
}

impl Default for JobId {
    fn default() -> Self {
        Self::new()
    }
}

impl From<Uuid> for JobId {
    fn from(id: Uuid) -> Self {
        Self(id)
    }
}

impl FromStr for JobId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        text.parse().map(Self).map_err(|_| Error::Invalid {
            what: "job id",
            given: text.into(),
            allowed: "a UUID such as `0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e`",
        })
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
