//! The stored form of an encoded value: `LABEL,LABEL:DATA`.
//!
//! The labels are in the order of encoding. The data is in URL-safe base64 without padding. No
//! writer of JSON escapes any of these characters, so the text in a JSON string is read without
//! parsing it.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};

use super::DecodeError;
use crate::job::{CODEC, Envelope};

const MAX_LABEL: usize = 100;

/// An encoded value in a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Encoded(String);

impl Encoded {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the labels, separated by commas.
    pub(crate) fn labels(&self) -> &str {
        labels_of(&self.0)
    }
}

impl From<String> for Encoded {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl Envelope {
    /// Returns whether a [codec](crate::codec) has encoded the payload.
    /// [`Queue::payload_of`](crate::Queue::payload_of) decodes it.
    #[must_use]
    pub fn is_encoded(&self) -> bool {
        self.requires.iter().any(|word| word == CODEC)
    }

    pub(super) fn encoded(&self) -> Option<&str> {
        self.is_encoded()
            .then(|| self.payload.get().trim_matches('"'))
    }

    /// Returns the labels of the payload, separated by commas. Empty for a plain job.
    pub(crate) fn labels(&self) -> &str {
        self.encoded().map_or("", labels_of)
    }
}

pub(super) fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(is_allowed)
}

fn labels_of(text: &str) -> &str {
    split(text).map_or("", |(labels, _)| labels)
}

/// Returns the stored form, with `quote` on both sides.
pub(super) fn join(labels: &[&str], data: &[u8], quote: &str) -> String {
    let head: usize = labels.iter().map(|label| label.len() + 1).sum();
    let mut text = String::with_capacity(head + (data.len() * 4).div_ceil(3) + 2 * quote.len());

    text.push_str(quote);
    for (number, label) in (1..).zip(labels) {
        text.push_str(label);
        text.push(if number == labels.len() { ':' } else { ',' });
    }
    BASE64_URL_SAFE_NO_PAD.encode_string(data, &mut text);
    text.push_str(quote);

    text
}

/// Returns the labels and the base64.
pub(super) fn split(text: &str) -> Result<(&str, &str), DecodeError> {
    text.split_once(':')
        .filter(|(labels, _)| labels.split(',').all(is_label))
        .ok_or_else(|| DecodeError::Damaged("expected a string of the form `LABEL:BASE64`".into()))
}

pub(super) fn bytes(base64: &str) -> Result<Vec<u8>, DecodeError> {
    BASE64_URL_SAFE_NO_PAD
        .decode(base64)
        .map_err(|_| DecodeError::Damaged("expected URL-safe base64 without padding".into()))
}
