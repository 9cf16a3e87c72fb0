//! Reads a stored payload as the present version of its type.
//!
//! serde writes a struct or a variant without fields in another form than one with fields. So the
//! first field would make all stored jobs unreadable, even if it has a default.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Error, Value};

/// Deserializes a payload as a worker does. Unlike with `serde_json::from_str`, a struct or a
/// variant may have got its first field since the job was stored, or lost its last.
///
/// # Errors
/// The error for the payload as it is stored.
pub fn from_payload<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    serde_json::from_str(json).or_else(|error| {
        let other = other_form(json, &error, size_of::<T>() == 0);
        let job = other.and_then(|json| serde_json::from_str(&json).ok());
        job.ok_or(error)
    })
}

/// Returns the payload in the other form, if its type has got its first field or lost its last.
fn other_form(json: &str, error: &Error, is_empty_type: bool) -> Option<String> {
    let error = error.to_string();
    let says = |text: &str| error.starts_with(text);

    if says("invalid type: null, expected struct") && json.trim() == "null" {
        Some("{}".into())
    } else if says("invalid type: map, expected unit struct") && is_empty_type {
        Some("null".into())
    } else if says("invalid type: unit variant, expected struct variant") {
        let variant: String = serde_json::from_str(json).ok()?;
        Some(format!("{{{}:{{}}}}", Value::from(variant)))
    } else if says("invalid type: map, expected unit at") {
        let mut variants: BTreeMap<String, Value> = serde_json::from_str(json).ok()?;
        let (variant, _) = variants.pop_first()?;
        variants
            .is_empty()
            .then(|| Value::from(variant).to_string())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Bare;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Grown {
        #[serde(default)]
        days: u8,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Required {
        days: u8,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    enum Report {
        Bare,
        Grown {
            #[serde(default)]
            days: u8,
        },
    }

    #[test]
    fn a_type_may_get_its_first_field_and_lose_its_last() {
        assert_eq!(from_payload("null").ok(), Some(Grown { days: 0 }));
        assert_eq!(from_payload(r#"{"days":7}"#).ok(), Some(Bare));

        let grown = from_payload(r#""Grown""#).ok();
        assert_eq!(grown, Some(Report::Grown { days: 0 }));
        let bare = from_payload(r#"{"Bare":{"days":7}}"#).ok();
        assert_eq!(bare, Some(Report::Bare));
    }

    #[test]
    fn no_other_payload_is_reinterpreted() {
        let error = from_payload::<Required>("null").unwrap_err().to_string();
        assert!(error.starts_with("invalid type: null"), "{error}");

        assert!(from_payload::<Grown>(r#""text""#).is_err());
        assert!(from_payload::<Bare>("7").is_err());
        assert!(from_payload::<Option<Bare>>(r#"{"days":7}"#).is_err());
        assert!(from_payload::<String>(r#"{"Bare":{}}"#).is_err());
    }
}
