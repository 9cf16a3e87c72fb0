//! Reads payloads, never more than the driver can store.

use std::io::{self, BufRead, Read};

use goqueue::driver::Capabilities;
use serde::de::IgnoredAny;

use crate::failure::{Failure, Result};

/// Reads standard input as one payload.
pub(super) fn read_all(can: &Capabilities) -> Result<String> {
    let mut bytes = Vec::new();
    let read = io::stdin()
        .take(can.max_payload as u64 + 1)
        .read_to_end(&mut bytes);
    read.and_then(|_| text(&bytes, can)).map_err(|error| {
        let failure = Failure::new(format!("failed to read standard input: {error}"));
        match error.kind() {
            io::ErrorKind::FileTooLarge => failure.help("if each line is a job, use `--lines`"),
            _ => failure,
        }
    })
}

/// Reads the next line. Returns `None` at the end.
pub(super) fn read_line(input: impl BufRead, can: &Capabilities) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    let size = input
        .take(can.max_payload as u64 + 1)
        .read_until(b'\n', &mut bytes)?;
    (size > 0).then(|| text(&bytes, can)).transpose()
}

fn text(bytes: &[u8], can: &Capabilities) -> io::Result<String> {
    let (limit, driver) = (can.max_payload, can.driver);
    if bytes.len() > limit {
        let problem = format!(
            "expected at most {limit} bytes, the size limit of driver `{driver}`, got more"
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = bytes {
        return Err(io::Error::other(
            "expected UTF-8, got UTF-16: convert it with `iconv -f UTF-16 -t UTF-8`",
        ));
    }
    let text = str::from_utf8(bytes)
        .map_err(|error| io::Error::other(format!("expected UTF-8, got an {error}")))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

pub(super) fn has_several_values(json: &str) -> bool {
    let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
    matches!((values.next(), values.next()), (Some(Ok(_)), Some(Ok(_))))
}
