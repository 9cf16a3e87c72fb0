//! The codecs of a handle.

use serde_json::value::RawValue;

use super::Queue;
use crate::{
    codec::{Codecs, DecodeError, PayloadCodec},
    job::Envelope,
};

impl Queue {
    /// Returns a handle to the same backend with an additional [codec](crate::codec). It encodes
    /// the values that this handle and its clones store, and those of the jobs of a worker that is
    /// built with it. Existing handles are not affected.
    ///
    /// Codecs encode in the order in which they were added, but encrypting codecs come last. If
    /// there are several encrypting codecs, such as the keys of `[encryption]`, only the last one
    /// encrypts. All of them decode.
    #[must_use]
    pub fn with_codec(&self, codec: impl PayloadCodec) -> Self {
        self.changed(|inner| inner.codecs = inner.codecs.with(&Codecs::of(codec)))
    }

    /// Returns a handle that reads errors without the body of an endpoint's reply, which often quotes
    /// the payload. For the dashboard; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn hiding_replies(&self) -> Self {
        self.changed(|inner| inner.codecs.hides_replies = true)
    }

    /// Returns the payload of a stored job as it was enqueued.
    ///
    /// # Errors
    /// If the payload is encoded, and this handle lacks the key or the data is damaged.
    pub fn payload_of(&self, job: &Envelope) -> Result<Box<RawValue>, DecodeError> {
        match self.codecs().open(job)? {
            None => Ok(job.payload.clone()),
            Some(json) => RawValue::from_string(json)
                .map_err(|_| DecodeError::Damaged("expected JSON".into())),
        }
    }

    /// Returns the error of a job as its handler returned it, given the stored form that a sink of
    /// dead letters or the driver has. Without the key, returns a text that names it. All other
    /// calls return errors decrypted.
    #[must_use]
    pub fn error_of(&self, stored: impl Into<String>) -> String {
        self.codecs().reveal(stored.into())
    }

    pub(crate) fn codecs(&self) -> &Codecs {
        &self.0.codecs
    }
}
