//! The codecs of a queue handle.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use serde_json::value::RawValue;

use super::{
    DecodeError, Encoded, PayloadCodec,
    encoded::{bytes, is_label, join, split},
};
use crate::{
    error::{BoxError, Error},
    job::{CODEC, Envelope},
};

/// The job name that codecs get for values other than payloads. It is empty, since such values pass
/// from job to job, such as the output of a child to its parent.
const NO_JOB: &str = "";

/// The error of a codec that has not encoded a value.
pub(crate) type EncodeError = BoxError;

/// The codecs of a handle, in the order in which they were added.
#[derive(Clone, Default)]
pub(crate) struct Codecs {
    all: Arc<[Arc<dyn PayloadCodec>]>,
    /// Whether errors are read without the body of an endpoint's reply.
    pub(crate) hides_replies: bool,
}

impl fmt::Debug for Codecs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Codecs({})", self.all.len())
    }
}

impl Codecs {
    pub(crate) fn of(codec: impl PayloadCodec) -> Self {
        Self {
            all: Arc::new([Arc::new(codec) as Arc<dyn PayloadCodec>]),
            hides_replies: false,
        }
    }

    /// Returns these codecs, followed by those of `more` that are not among them.
    pub(crate) fn with(&self, more: &Self) -> Self {
        let is_new =
            |new: &&Arc<dyn PayloadCodec>| !self.all.iter().any(|own| Arc::ptr_eq(own, new));
        let all = self.all.iter().chain(more.all.iter().filter(is_new));
        Self {
            all: all.cloned().collect(),
            hides_replies: self.hides_replies,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether the program has keys, even ones that only decrypt. `encryption.write = "none"`
    /// counts as an empty set of keys.
    pub(crate) fn has_keys(&self) -> bool {
        self.all.iter().any(|codec| codec.encrypts())
    }

    /// Returns whether new values are encrypted.
    pub(crate) fn encrypts(&self) -> bool {
        matches!(self.encrypt(NO_JOB, &mut Vec::new()), Ok(Some(_)))
    }

    /// Returns the codec for a label.
    pub(crate) fn find(&self, label: &str) -> Result<&dyn PayloadCodec, DecodeError> {
        let own = self.all.iter().rev().map(|codec| &**codec);
        // Decompressing needs no secret, so it works without any setting.
        #[cfg(feature = "compression")]
        let own = own.chain([&super::compression::DEFAULT as &dyn PayloadCodec]);

        { own }
            .find(|codec| codec.knows(label))
            .ok_or_else(|| DecodeError::Missing(label.into()))
    }

    /// Encodes `data` in place, and returns its labels.
    fn encode(&self, name: &str, data: &mut Vec<u8>) -> Result<Vec<&str>, EncodeError> {
        let mut labels = Vec::new();
        for codec in self.all.iter().filter(|codec| !codec.encrypts()) {
            labels.extend(codec.encode(name, data)?);
        }

        labels.extend(self.encrypt(name, data)?);

        if !labels.iter().all(|label| is_label(label)) {
            return Err(
                "expected a label of 1 to 100 ASCII letters, digits, `.`, `-` and `_`".into(),
            );
        }
        Ok(labels)
    }

    /// Encrypts `data` in place with the last codec that does, and returns its label.
    pub(super) fn encrypt(
        &self,
        name: &str,
        data: &mut Vec<u8>,
    ) -> Result<Option<&str>, EncodeError> {
        for codec in self.all.iter().rev().filter(|codec| codec.encrypts()) {
            if let Some(label) = codec.encode(name, data)? {
                return Ok(Some(label));
            }
        }
        Ok(None)
    }

    fn decode(&self, name: &str, text: &str) -> Result<String, DecodeError> {
        let (labels, base64) = split(text)?;

        // Only a program that has all codecs of the value can tell whether the value is damaged.
        for label in labels.split(',') {
            self.find(label)?;
        }

        let mut data = bytes(base64)?;
        for label in labels.rsplit(',') {
            let codec = self.find(label)?;
            catch_unwind(AssertUnwindSafe(|| codec.decode(label, name, &mut data)))
                .unwrap_or_else(|_| Err("the codec panicked".into()))
                .map_err(|error| DecodeError::Damaged(format!("`{label}`: {error}")))?;
        }

        String::from_utf8(data).map_err(|_| DecodeError::Damaged("expected UTF-8".into()))
    }

    /// Encodes a value for a record. Returns `None` if it is to be stored as it is.
    pub(crate) fn encode_text(&self, text: &str) -> Result<Option<Encoded>, EncodeError> {
        if self.is_empty() {
            return Ok(None);
        }

        let mut data = text.as_bytes().to_vec();
        let labels = self.encode(NO_JOB, &mut data)?;
        Ok((!labels.is_empty()).then(|| join(&labels, &data, "").into()))
    }

    pub(crate) fn decode_text(&self, encoded: &Encoded) -> Result<String, DecodeError> {
        self.decode(NO_JOB, encoded.as_str())
    }

    /// Encodes the plain payload of a job.
    pub(crate) fn seal(&self, job: &mut Envelope) -> Result<(), Error> {
        if self.is_empty() {
            return Ok(());
        }

        let mut data = Box::<str>::from(std::mem::take(&mut job.payload))
            .into_string()
            .into_bytes();
        let mut encode = || -> Result<_, EncodeError> {
            let labels = self.encode(&job.name, &mut data)?;
            let json = if labels.is_empty() {
                String::from_utf8(std::mem::take(&mut data))?
            } else {
                join(&labels, &data, "\"")
            };
            Ok((RawValue::from_string(json)?, !labels.is_empty()))
        };

        let (payload, is_encoded) = encode().map_err(|source| Error::Codec {
            action: format!("encode the payload of job `{}`", job.name),
            source,
        })?;

        job.payload = payload;
        job.requires.extend(is_encoded.then(|| CODEC.into()));
        Ok(())
    }

    /// Returns the JSON of an encoded payload, and `None` for a plain one.
    pub(crate) fn open(&self, job: &Envelope) -> Result<Option<String>, DecodeError> {
        let decode = |text| self.decode(&job.name, text);
        job.encoded().map(decode).transpose()
    }

    /// Returns the labels that new values get however short they are, separated by commas.
    pub(crate) fn labels(&self) -> Result<String, EncodeError> {
        Ok(self.encode(NO_JOB, &mut Vec::new())?.join(","))
    }

    /// Hides the hash of a payload with the keys that these labels name.
    pub(crate) fn keyed_hash(&self, labels: &str, hash: u64) -> Result<u64, DecodeError> {
        let mut labels = labels.split_terminator(',');
        labels.try_fold(hash, |hash, label| {
            Ok(self.find(label)?.keyed_hash(label, hash))
        })
    }

    /// Returns whether two jobs differ in nothing but the random bytes of their encoding.
    pub(crate) fn is_same_job(&self, one: &Envelope, other: &Envelope) -> bool {
        let mut other = other.clone();
        if one.labels() == other.labels()
            && let Ok(Some(plain)) = self.open(one)
            && self.open(&other) == Ok(Some(plain))
        {
            other.payload = one.payload.clone();
        }

        one.encode() == other.encode()
    }
}
