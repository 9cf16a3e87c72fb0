//! Keeps the values of jobs out of error messages, which are logged and shown as they are.

use serde_json::Error;

use crate::job::JobError;

/// The messages of serde that quote the input between these words and `, expected`.
const QUOTING: [&str; 4] = [
    "invalid type",
    "invalid value",
    "unknown variant",
    "unknown field",
];
/// The messages of serde that only name parts of the type.
const HARMLESS: [&str; 4] = [
    "missing field `",
    "duplicate field `",
    "invalid length ",
    "data did not match any variant of untagged enum ",
];

/// Returns the error for a payload that cannot be read as `wanted`. Also for the consumer of the
/// log; not part of the public API.
#[doc(hidden)]
pub fn undecodable_payload(
    wanted: &str,
    error: &(dyn std::error::Error + 'static),
    was_encoded: bool,
) -> JobError {
    let error = match error.downcast_ref() {
        Some(error) => without_values(error, was_encoded),
        None => error.to_string(),
    };

    JobError::undecodable(format!(
        "failed to deserialize payload as `{wanted}`: {error}"
    ))
}

/// Returns the error of a job as goqueue logs it: without the body of an endpoint's reply, which
/// often quotes the payload. Also for layers; not part of the public API.
///
/// It looks for the words `endpoint answered` anywhere in the text, since the error of a parent or a
/// packed job quotes that of another job.
#[doc(hidden)]
#[must_use]
pub fn without_reply(error: &str) -> &str {
    let end = || {
        let start = error.find("endpoint answered ")?;
        Some(start + error[start..].find(": ")?)
    };
    &error[..end().unwrap_or(error.len())]
}

/// Returns the message of a failed deserialization without the value that it quotes. The custom
/// message of a type may quote anything, so it is left out if the value was encoded.
pub(crate) fn without_values(error: &Error, was_encoded: bool) -> String {
    let text = error.to_string();
    if !error.is_data() || HARMLESS.iter().any(|start| text.starts_with(start)) {
        return text;
    }

    let place = match error.line() {
        0 => String::new(),
        line => format!(" at line {line} column {}", error.column()),
    };
    let message = text.strip_suffix(&place).unwrap_or(&text);

    let Some(start) = QUOTING.iter().find(|start| message.starts_with(**start)) else {
        return if was_encoded {
            format!("invalid value{place}")
        } else {
            text
        };
    };

    // The kind of the value, such as `: string`.
    let given = &message[start.len()..];
    let kind = given.split(['`', '"', ',']).next().unwrap_or_default();
    let is_whole = !["no variants", "no fields"]
        .iter()
        .any(|end| message.ends_with(end));

    match given.rfind(", expected ").filter(|_| is_whole) {
        Some(at) if given.starts_with([':', ' ']) && is_kind(kind) => {
            format!("{start}{}{}{place}", kind.trim_end(), &given[at..])
        }
        _ if was_encoded || !is_whole => format!("{start}{place}"),
        _ => text,
    }
}

/// Returns whether this is how serde introduces a value, and not the free text of a type.
fn is_kind(text: &str) -> bool {
    let kinds = "|boolean|integer|floating point|character|string|byte array|null|unit value|sequence|map|enum|\
                 unit variant|newtype variant|tuple variant|struct variant";
    let text = text.trim_matches([':', ' ']);
    kinds.split('|').any(|kind| kind == text)
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, de::DeserializeOwned};

    use super::*;

    #[derive(Debug, Deserialize)]
    enum Plan {
        Free,
    }

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Nothing {}

    #[derive(Debug, Deserialize)]
    #[serde(try_from = "String")]
    struct Picky;

    impl TryFrom<String> for Picky {
        type Error = String;

        fn try_from(text: String) -> Result<Self, String> {
            Err(text)
        }
    }

    fn said<T: DeserializeOwned + std::fmt::Debug>(json: &str, was_encoded: bool) -> String {
        let message = without_values(&serde_json::from_str::<T>(json).unwrap_err(), was_encoded);
        let (message, _) = message.split_once(" at line 1 column ").unwrap();
        message.into()
    }

    #[test]
    fn the_messages_of_serde_keep_all_but_the_value() {
        for was_encoded in [false, true] {
            let messages = [
                said::<u8>(r#""ann, expected bob""#, was_encoded),
                said::<u8>("4711", was_encoded),
                said::<u8>("[4711]", was_encoded),
                said::<Plan>(r#""ann`, expected bob""#, was_encoded),
                said::<Nothing>(r#"{"ann, expected bob":1}"#, was_encoded),
                said::<u8>("ann", was_encoded),
            ];

            let expected = [
                "invalid type: string, expected u8",
                "invalid value: integer, expected u8",
                "invalid type: sequence, expected u8",
                "unknown variant, expected `Free`",
                "unknown field",
                "expected value",
            ];
            assert_eq!(messages, expected);
        }
    }

    #[test]
    fn the_words_of_a_type_are_only_kept_for_a_plain_value() {
        for text in ["no such user: ann", "invalid value ann, expected bob"] {
            let json = format!(r#"["{text}"]"#);
            assert_eq!(said::<[Picky; 1]>(&json, false), text);
            assert_eq!(said::<[Picky; 1]>(&json, true), "invalid value");
        }
    }
}
