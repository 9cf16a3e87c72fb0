//! Output of the commands: tables and JSON.
//!
//! Control characters are escaped here, where text is printed, so that no command can forget it.

pub(crate) mod style;
pub(crate) mod table;

use std::io::{self, Write};

pub(crate) use goqueue_report::{human, job, json};
use serde::Serialize;

use crate::failure::Result;

/// Writes an object as indented JSON.
pub(crate) fn json(value: &impl Serialize) -> Result {
    write_json(&serde_json::to_string_pretty(value).map_err(io::Error::from)?)
}

/// Writes an object on one line and flushes it.
pub(crate) fn json_line(value: &impl Serialize) -> Result {
    let json = serde_json::to_string(value).map_err(io::Error::from)?;
    // A payload is copied as it is stored, and may have line breaks between its tokens.
    write_json(&json.replace(['\n', '\r'], " "))
}

/// Escapes the control characters that JSON allows in strings, which does not change their value.
fn write_json(json: &str) -> Result {
    let mut shown = String::with_capacity(json.len() + 1);
    for c in json.chars() {
        if (c > ' ' && c.is_control()) || human::is_direction(c) {
            shown += &format!("\\u{:04x}", u32::from(c));
        } else {
            shown.push(c);
        }
    }
    verbatim(&(shown + "\n"))
}

/// Escapes all control characters but line breaks.
pub(crate) fn escaped(text: &str) -> String {
    let lines: Vec<_> = text.split('\n').map(human::plain).collect();
    lines.join("\n")
}

/// Writes text, with control characters escaped.
pub(crate) fn text(text: &str) -> Result {
    verbatim(&escaped(text))
}

/// Writes text as it is: for colours around parts that are already escaped.
pub(crate) fn verbatim(text: &str) -> Result {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(())
}
