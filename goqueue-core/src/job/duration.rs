//! Durations with units, such as `30s`.

use std::{fmt, time::Duration};

use serde::{
    Deserializer,
    de::{Error, Visitor},
};

/// Parses a duration with its units, such as `30s` or `1h 30m`. Units may be in capitals, except for
/// `M`, which may mean minutes or months. Returns `None` for anything else.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    let lower = text.to_ascii_lowercase().replace("milliseconds", "ms");
    humantime::parse_duration(&lower)
        .ok()
        .filter(|_| !has_capital_m(text))
}

/// Returns what to write instead of `text`, if it is a duration but for the unit `M`.
#[must_use]
pub fn advice(text: &str) -> Option<String> {
    let minutes = text.to_ascii_lowercase();
    (has_capital_m(text) && parse(&minutes).is_some()).then(|| {
        format!(
            "`M` in `{text}` is ambiguous; write `{minutes}` for minutes, or spell out `months`"
        )
    })
}

fn has_capital_m(text: &str) -> bool {
    text.split(|c: char| !c.is_alphabetic())
        .any(|unit| unit == "M")
}

struct Text;

impl Visitor<'_> for Text {
    type Value = Duration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a duration with its unit, such as "500ms", "30s", "5m" or "1h 30m""#)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Duration, E> {
        parse(text).ok_or_else(|| match advice(text) {
            Some(advice) => E::custom(advice),
            None => E::invalid_value(serde::de::Unexpected::Str(text), &self),
        })
    }
}

/// Deserializes text such as `"30s"`, for `#[serde(deserialize_with = …)]`.
///
/// # Errors
/// If the value is not a duration with its unit.
pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    from.deserialize_str(Text)
}

/// Deserializes a duration that may be omitted.
///
/// # Errors
/// If the value is not a duration with its unit.
pub fn option<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    deserialize(from).map(Some)
}
