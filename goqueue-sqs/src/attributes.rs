//! The message attributes of goqueue, and the encoding of binary bodies.
//!
//! | attribute | type | what |
//! | --- | --- | --- |
//! | `goqueue.id` | String | the job's id |
//! | `goqueue.base` | Number | attempts on earlier copies of the message |
//! | `goqueue.due_in` | Number | delay in milliseconds, if `DelaySeconds` cannot express it |
//! | `goqueue.due` | Number | due time of a copy: milliseconds since the Unix epoch, by the service's clock |
//! | `goqueue.encoding` | String | `base64` or `empty`, for a body that SQS does not accept |
//! | `goqueue.group` | String | FIFO: the message group of a dead letter's job |
//! | `goqueue.format` | Number | the oldest format whose readers may handle the message; 1 if absent |
//!
//! A dead letter also has `goqueue.reason`, `goqueue.attempts`, `goqueue.queue`, `goqueue.error`
//! and `goqueue.died_at` (milliseconds since the Unix epoch). Foreign attributes are preserved if
//! there is room for them.

use std::collections::HashMap;

use aws_sdk_sqs::types::{MessageAttributeValue, SendMessageBatchRequestEntry};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use goqueue_core::{Error, JobId, Result};

use crate::{
    driver::NAME,
    limits::{MAX_ATTRIBUTES, attribute_size, is_allowed},
};

pub(crate) const ID: &str = "goqueue.id";
pub(crate) const BASE: &str = "goqueue.base";
pub(crate) const DUE_IN: &str = "goqueue.due_in";
pub(crate) const DUE: &str = "goqueue.due";
pub(crate) const ENCODING: &str = "goqueue.encoding";
pub(crate) const GROUP: &str = "goqueue.group";
pub(crate) const REASON: &str = "goqueue.reason";
pub(crate) const ATTEMPTS: &str = "goqueue.attempts";
pub(crate) const QUEUE: &str = "goqueue.queue";
pub(crate) const ERROR: &str = "goqueue.error";
pub(crate) const DIED_AT: &str = "goqueue.died_at";
pub(crate) const FORMAT: &str = "goqueue.format";

/// The attributes that this release knows. The attributes of newer releases are preserved like
/// foreign attributes. `goqueue.dedup` is no longer written.
pub(crate) const OWN: &[&str] = &[
    ID,
    BASE,
    DUE_IN,
    DUE,
    ENCODING,
    GROUP,
    REASON,
    ATTEMPTS,
    QUEUE,
    ERROR,
    DIED_AT,
    FORMAT,
    "goqueue.dedup",
];

pub(crate) type Attribute = (String, MessageAttributeValue);

/// A message to send. Its batch sets the id.
pub(crate) type Outgoing = SendMessageBatchRequestEntry;

/// Creates a text attribute. SQS accepts neither empty values nor every character.
pub(crate) fn text(name: &str, value: &str) -> Option<Attribute> {
    let valid = |c| if is_allowed(c) { c } else { '\u{fffd}' };
    attribute(name, "String", value.chars().map(valid).collect())
}

pub(crate) fn number(name: &str, value: u64) -> Option<Attribute> {
    attribute(name, "Number", value.to_string())
}

fn attribute(name: &str, kind: &str, value: String) -> Option<Attribute> {
    let builder = MessageAttributeValue::builder().data_type(kind);
    let value = (!value.is_empty()).then(|| builder.string_value(value))?;
    // The builder fails only without a type.
    Some((name.to_owned(), value.build().ok()?))
}

/// Builds the message of a job. Attributes of a foreign message are dropped if there is no room,
/// since goqueue's own attributes hold the number of attempts.
///
/// # Errors
/// If it is too large for SQS.
pub(crate) fn job_message(
    id: JobId,
    body: &Bytes,
    own: impl IntoIterator<Item = Option<Attribute>>,
    foreign: &[Attribute],
    limit: usize,
) -> Result<Outgoing> {
    let mut draft = Draft::new(body, limit);
    let own = own.into_iter().flatten();
    text(ID, &id.to_string())
        .into_iter()
        .chain(own)
        .for_each(|attribute| draft.add(attribute));
    draft.check(id)?;

    let added = foreign.iter().filter(|one| draft.add_if_it_fits(one));
    let dropped = foreign.len() - added.count();
    if dropped > 0 {
        tracing::warn!(job = %id, dropped, "attributes of a foreign message dropped");
    }

    let mut message = draft.build();
    message.message_group_id = crate::routing::fair_group(body);
    Ok(message)
}

/// Builds the message of a dead letter. The body takes precedence, then foreign attributes, then
/// those of goqueue in their order. The error is truncated to the remaining size.
///
/// # Errors
/// If the body alone is too large for SQS.
pub(crate) fn dead_letter_message(
    id: JobId,
    body: &Bytes,
    foreign: &[Attribute],
    own: impl IntoIterator<Item = Option<Attribute>>,
    error: &str,
    limit: usize,
) -> Result<Outgoing> {
    let mut draft = Draft::new(body, limit);
    draft.check(id)?;

    for attribute in foreign.iter().cloned().chain(own.into_iter().flatten()) {
        draft.add_if_it_fits(&attribute);
    }

    let room = limit.saturating_sub(draft.size + ERROR.len() + "String".len());
    let whole = text(ERROR, error).and_then(|(_, value)| value.string_value);
    let whole = whole.unwrap_or_default();
    if let Some(error) = text(ERROR, &whole[..whole.floor_char_boundary(room)]) {
        draft.add_if_it_fits(&error);
    }

    Ok(draft.build())
}

/// A message that is being built.
struct Draft {
    body: String,
    attributes: HashMap<String, MessageAttributeValue>,
    /// The size of body and attributes in bytes.
    size: usize,
    limit: usize,
}

impl Draft {
    /// Encodes a body that SQS does not accept.
    fn new(body: &Bytes, limit: usize) -> Self {
        let (body, encoding) = match std::str::from_utf8(body) {
            Ok("") => ("-".to_owned(), Some("empty")),
            Ok(text) if text.chars().all(is_allowed) => (text.to_owned(), None),
            _ => (BASE64.encode(body), Some("base64")),
        };

        let mut draft = Self {
            size: body.len(),
            body,
            attributes: HashMap::new(),
            limit,
        };
        if let Some(encoding) = encoding.and_then(|encoding| text(ENCODING, encoding)) {
            draft.add(encoding);
        }
        draft
    }

    fn add(&mut self, (name, value): Attribute) {
        self.size += attribute_size(&name, &value);
        self.attributes.insert(name, value);
    }

    fn add_if_it_fits(&mut self, attribute: &Attribute) -> bool {
        let size = self.size + attribute_size(&attribute.0, &attribute.1);
        let fits = size <= self.limit && self.attributes.len() < MAX_ATTRIBUTES;
        if fits {
            self.add(attribute.clone());
        }
        fits
    }

    fn check(&self, id: JobId) -> Result<()> {
        if self.size <= self.limit {
            return Ok(());
        }

        Err(Error::PayloadTooLarge {
            name: id.to_string(),
            driver: NAME,
            size: self.size,
            limit: self.limit,
        })
    }

    fn build(self) -> Outgoing {
        let message = Outgoing::builder()
            .id("0")
            .message_body(self.body)
            .set_message_attributes(Some(self.attributes));
        #[expect(clippy::expect_used, reason = "the required id and body are set")]
        message.build().expect("a message has an id and a body")
    }
}

/// Decodes a body. A body with an invalid encoding is returned as it is.
pub(crate) fn decoded(body: String, encoding: Option<&str>) -> Bytes {
    match encoding {
        Some("empty") => Bytes::new(),
        Some("base64") => BASE64.decode(&body).map_or(body.into(), Bytes::from),
        _ => body.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn foreign(count: usize) -> Vec<Attribute> {
        let attribute = |n| text(&format!("theirs.{n}"), "value");
        (0..count).filter_map(attribute).collect()
    }

    fn value<'a>(message: &'a Outgoing, name: &str) -> Option<&'a str> {
        message.message_attributes()?.get(name)?.string_value()
    }

    fn size(message: &Outgoing) -> usize {
        let attributes = message.message_attributes().into_iter().flatten();
        let sizes = attributes.map(|(name, value)| attribute_size(name, value));
        message.message_body().len() + sizes.sum::<usize>()
    }

    #[test]
    fn bodies_of_any_bytes_are_decoded_unchanged() {
        let bodies: [&[u8]; 6] = [
            b"",
            b"-",
            b"{\"v\":1}",
            "é🦀\t\r\n".as_bytes(),
            b"\0\x01\xff",
            "\u{ffff}".as_bytes(),
        ];

        for body in bodies {
            let body = Bytes::copy_from_slice(body);
            let message = job_message(JobId::new(), &body, [], &[], 1_000).unwrap();
            let text = message.message_body();
            assert!(!text.is_empty() && text.chars().all(is_allowed));
            assert_eq!(decoded(text.to_owned(), value(&message, ENCODING)), body);
        }
    }

    #[test]
    fn a_message_that_is_too_large_is_refused_with_its_size() {
        let body = Bytes::from("x".repeat(900));
        let error = job_message(JobId::new(), &body, [], &[], 901).unwrap_err();

        let Error::PayloadTooLarge { size, limit, .. } = error else {
            panic!("{error}")
        };
        // `goqueue.id`, `String` and the 36 characters of an id.
        assert_eq!((size, limit), (900 + 10 + 6 + 36, 901));
    }

    #[test]
    fn a_message_has_at_most_ten_attributes() {
        for count in [0, 6, 10] {
            let id = JobId::new();
            let body = Bytes::from_static(b"\0");
            let own = || [number(BASE, 3), number(DUE, 9)];
            let job = job_message(id, &body, own(), &foreign(count), 10_000).unwrap();
            let attributes = job.message_attributes().unwrap().len();
            assert_eq!(attributes, (4 + count).min(10));
            assert_eq!(value(&job, BASE), Some("3"));

            let dead = dead_letter_message(id, &body, &foreign(count), own(), "error", 10_000);
            let attributes = dead.unwrap().message_attributes().unwrap().len();
            assert_eq!(attributes, (4 + count).min(10));
        }
    }

    #[test]
    fn an_error_is_truncated_so_that_the_dead_letter_fits() {
        let id = JobId::new();
        let body = Bytes::from("x".repeat(500));
        let error = "é\0".repeat(400);
        let message =
            |limit| dead_letter_message(id, &body, &[], [number(ATTEMPTS, 5)], &error, limit);

        for limit in 500..700 {
            assert!(size(&message(limit).unwrap()) <= limit, "{limit}");
        }

        let whole = "é\u{fffd}".repeat(400);
        assert_eq!(value(&message(10_000).unwrap(), ERROR), Some(&*whole));
        assert!(message(499).is_err());
    }
}
