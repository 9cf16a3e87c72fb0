//! Encryption and compression of payloads, and of the other values that jobs store.
//!
//! A *codec* encodes each value before it is stored, and decodes it when it is read. Add one with
//! [`Queue::with_codec`](crate::Queue::with_codec). The Cargo feature `encryption` adds the codec
//! `Keys`, and the feature `compression` adds `Compression`. For your own, implement
//! [`PayloadCodec`].
//!
//! ```
//! # #[cfg(feature = "encryption")]
//! # async fn example(queue: goqueue_core::Queue, job: impl goqueue_core::Job) -> Result<(), goqueue_core::BoxError> {
//! # use goqueue_core::codec::Keys;
//! let key = Keys::read("/run/secrets/jobs")?;
//! let queue = queue.with_codec(Keys::new("first", key));
//! queue.enqueue(job).await?; // the backend stores an encrypted payload
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/encryption.md`.
//!
//! # What is encoded
//!
//! A codec applies to payloads, outputs, progress texts, the values of steps, signals and messages,
//! and the jobs that schedules, batches and workflows keep. That includes dead letters and finished
//! jobs. A codec that encrypts also applies to the errors and the logs of jobs. All names and keys
//! stay readable, and so do tags, headers, times, counts, the size of each value, and the messages
//! of the message log.
//!
//! An encrypted value is a third larger, plus about 100 bytes, and the size limit of the backend
//! applies to that form. If a payload or an output does not fit its type, the error says what was
//! expected and where, without the value.
//!
//! # Programs without the key
//!
//! | program | what happens |
//! | --- | --- |
//! | one that enqueues a job, sets a schedule or sends a signal or a message | It gets `Error::Codec`, unless it has other keys or `encryption.write = "none"`. See [`Queue::stop_requiring_encryption`](crate::Queue::stop_requiring_encryption). |
//! | one that reads an error or a log | It gets a text that names the missing key. |
//! | a worker that lacks the key, or has other bytes under its name | It leaves the job to other workers, and logs a warning once a minute. That spends no attempt, except on SQS FIFO queues. |
//! | a worker that can read the payload, but not a step, signal, message or output | It snoozes the job for 30 seconds. |
//! | a worker with the key, if the data or the name of the job was changed | The job becomes a dead letter with the reason `undecodable`. |
//! | one that requeues, cancels or moves jobs, or fires a schedule | It needs no key. The stored bytes stay the same. |
//! | a caller of `JobRef::result` | It gets `Error::Codec`. The status needs no key. |
//! | a sink for dead letters | It gets the stored bytes and error, which [`Queue::payload_of`](crate::Queue::payload_of) and [`Queue::error_of`](crate::Queue::error_of) decode. |
//!
//! Likewise, a worker without the feature `compression` leaves compressed jobs to others.

// An encoded value is always marked from outside: by a word in `requires`, or by a field of its own
// in a record. Only errors and logs carry their own mark (`text.rs`). A value is encoded once, where the program hands it over, and is passed on unchanged from
// there. So only its final reader needs the key.

mod chain;
#[cfg(feature = "compression")]
mod compression;
mod demand;
mod encoded;
#[cfg(feature = "encryption")]
mod keys;
mod message;
mod text;
mod value;

pub(crate) use chain::{Codecs, EncodeError};
#[cfg(feature = "compression")]
pub use compression::Compression;
pub(crate) use demand::{Demand, Pace};
pub(crate) use encoded::Encoded;
#[cfg(feature = "encryption")]
pub use keys::Keys;
#[cfg(feature = "encryption")]
pub(crate) use keys::{KEY_NAME, is_key_name};
pub(crate) use message::without_values;
pub use message::{undecodable_payload, without_reply};
pub(crate) use text::{Texts, is_unreadable, label_of_text, labels_of_texts};
pub use value::MAX_OUTPUT;
pub(crate) use value::{MAX_ENCODED, StoredValue, present};

use crate::error::BoxError;

/// Turns the bytes of a value into those that are stored, and back.
///
/// Each stored value has the *labels* of the codecs that have changed it. A label names all that is
/// needed to decode it, such as the format and the key. It has 1 to 100 ASCII letters, digits, `.`,
/// `-` and `_`. A worker on which no codec [knows](Self::knows) a label leaves the job to others.
///
/// The methods run on the threads of the runtime, so they must not wait for the network. Their
/// errors are stored and logged, and must not quote the value.
///
/// ```
/// use goqueue_core::{BoxError, codec::PayloadCodec};
///
/// struct Reversed;
///
/// impl PayloadCodec for Reversed {
///     fn encode(&self, _name: &str, data: &mut Vec<u8>) -> Result<Option<&str>, BoxError> {
///         data.reverse();
///         Ok(Some("reversed"))
///     }
///
///     fn knows(&self, label: &str) -> bool {
///         label == "reversed"
///     }
///
///     fn decode(&self, _label: &str, _name: &str, data: &mut Vec<u8>) -> Result<(), BoxError> {
///         data.reverse();
///         Ok(())
///     }
/// }
/// ```
pub trait PayloadCodec: Send + Sync + 'static {
    /// Encodes `data` in place, and returns the label to store with it. `None` means that `data` is
    /// unchanged. `name` is the name of the job for a payload, and empty for other values.
    ///
    /// # Errors
    /// Any error fails the call that would have stored the value.
    fn encode(&self, name: &str, data: &mut Vec<u8>) -> Result<Option<&str>, BoxError>;

    /// Returns whether this codec can decode values with this label.
    fn knows(&self, label: &str) -> bool;

    /// Undoes [`encode`](Self::encode), for a label that this codec knows.
    ///
    /// # Errors
    /// If the data is damaged. The job becomes a dead letter.
    fn decode(&self, label: &str, name: &str, data: &mut Vec<u8>) -> Result<(), BoxError>;

    /// Returns whether this codec encrypts. Such codecs encode after all others, and only one of
    /// them encodes a value. They also encode errors and logs, and make the backend refuse programs
    /// that have no such codec.
    fn encrypts(&self) -> bool {
        false
    }

    /// Returns a keyed hash of `hash`, always the same for this label. The default returns `hash`.
    ///
    /// Batches store a hash of the payload of each added job, to recognize it when it is added
    /// again. A codec that encrypts should implement this, since readers of the backend could
    /// otherwise check a guess of the payload.
    fn keyed_hash(&self, label: &str, hash: u64) -> u64 {
        let _ = label;
        hash
    }
}

/// The reason why a stored value cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// No codec of this program knows this label. Another program may have the key.
    #[error("missing key or codec `{0}`")]
    Missing(String),
    /// The value has failed a check.
    #[error("{0}")]
    Damaged(String),
}

impl DecodeError {
    /// Returns the label that no codec of this program knows.
    #[must_use]
    pub fn missing(&self) -> Option<&str> {
        match self {
            Self::Missing(label) => Some(label),
            Self::Damaged(_) => None,
        }
    }
}
