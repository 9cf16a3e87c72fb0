//! Messages to publish and published messages.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    marks,
    names::{MessageId, PartitionKey},
};
use goqueue_core::error::{Error, Result};

/// A message's metadata: text values, ordered by name.
pub type Metadata = BTreeMap<String, String>;

/// Longest name of a metadata entry, in bytes.
pub const MAX_METADATA_NAME: usize = 128;
/// Largest total size of a message's metadata names and values, in bytes.
pub const MAX_METADATA: usize = 64 * 1024;

/// A message to publish.
///
/// ```
/// # use goqueue_log::NewMessage;
/// let message = NewMessage::new("order-17/paid", r#"{"cents":1200}"#, "order-17")
///     .metadata("content-type", "application/json");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMessage {
    pub(crate) id: String,
    pub(crate) payload: Bytes,
    pub(crate) partition_key: String,
    pub(crate) metadata: Metadata,
}

impl NewMessage {
    /// Creates a message for the partition of `partition_key`. `id` makes publishing idempotent: a
    /// second message with the same topic, partition key and id is a duplicate.
    ///
    /// Ids and keys are validated when the message is published.
    pub fn new(
        id: impl Into<String>,
        payload: impl Into<Bytes>,
        partition_key: impl Into<String>,
    ) -> Self {
        Self {
            id: id.into(),
            payload: payload.into(),
            partition_key: partition_key.into(),
            metadata: Metadata::new(),
        }
    }

    /// Adds a metadata entry; a repeated name keeps its last value. Names that begin with
    /// `goqueue.` are reserved.
    #[must_use]
    pub fn metadata(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(name.into(), value.into());
        self
    }

    /// Validates the message.
    pub(crate) fn check(self) -> Result<Outgoing> {
        let mut size = 0;
        for (name, value) in &self.metadata {
            if name.starts_with(marks::PREFIX) || !(1..=MAX_METADATA_NAME).contains(&name.len()) {
                return Err(Error::Invalid {
                    what: "metadata name",
                    given: name.clone(),
                    allowed: "1 to 128 bytes that do not begin with `goqueue.`",
                });
            }
            size += name.len() + value.len();
        }

        if size > MAX_METADATA {
            return Err(Error::Invalid {
                what: "metadata of message",
                given: format!("{} ({size} bytes)", self.id),
                allowed: "at most 65536 bytes of names and values",
            });
        }

        Ok(Outgoing {
            id: MessageId::new(self.id)?,
            partition: PartitionKey::new(self.partition_key)?,
            payload: self.payload,
            metadata: self.metadata,
        })
    }
}

/// A validated message to append to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// Its identity.
    pub id: MessageId,
    /// The partition it goes to.
    pub partition: PartitionKey,
    /// The payload, stored unchanged.
    pub payload: Bytes,
    /// The metadata.
    pub metadata: Metadata,
}

impl Outgoing {
    /// Returns the size that counts towards [`max_bytes`](super::LogCapabilities::max_bytes).
    #[must_use]
    pub fn size(&self) -> usize {
        let metadata: usize = self.metadata.iter().map(|(n, v)| n.len() + v.len()).sum();
        self.payload.len() + metadata + self.id.as_str().len() + self.partition.as_str().len()
    }
}

/// The result of publishing one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Published {
    /// The message was stored.
    Stored {
        /// Its offset in its partition, counted from 1.
        offset: u64,
    },
    /// Nothing was stored: the partition already has a message with this id.
    Duplicate {
        /// The offset of the existing message.
        offset: u64,
    },
}

impl Published {
    /// Returns the message's offset, whether new or existing.
    #[must_use]
    pub fn offset(self) -> u64 {
        match self {
            Self::Stored { offset } | Self::Duplicate { offset } => offset,
        }
    }

    /// Returns whether the message already existed.
    #[must_use]
    pub fn is_duplicate(self) -> bool {
        matches!(self, Self::Duplicate { .. })
    }
}

/// A message stored in the log. Cheap to clone apart from its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Its identity within its topic and partition.
    pub id: MessageId,
    /// Its partition.
    pub partition: PartitionKey,
    /// Its offset in the partition, counted from 1. There may be gaps.
    pub offset: u64,
    /// The payload.
    pub payload: Bytes,
    /// The published metadata and the log's own entries.
    pub metadata: Metadata,
    /// When it was published, in milliseconds since the Unix epoch by the backend's clock.
    pub published_at: u64,
}

impl Message {
    /// Returns the bytes of its payload and metadata.
    pub(crate) fn size(&self) -> usize {
        let metadata: usize = self.metadata.iter().map(|(n, v)| n.len() + v.len()).sum();
        self.payload.len() + metadata
    }
}
