//! Reads payloads, never more than the driver can store.

use std::io::{self, BufRead, Read};

use goqueue::driver::Capabilities;
use serde::de::IgnoredAny;

use crate::failure::{Failure, Result};

/// Reads standard input as one payload.
pub(crate) fn read_all(can: &Capabilities) -> Result<String> {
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
    let limit = can.max_payload;
    let driver = can.driver;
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

/// Checks that a payload is one JSON value. Errors do not quote it, since it may be a secret.
pub(super) fn check(payload: &str, is_argument: bool) -> Result {
    let json = payload.trim_start_matches('\u{feff}');
    let Err(error) = serde_json::from_str::<IgnoredAny>(json) else {
        return Ok(());
    };

    let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
    if let (Some(Ok(_)), Some(Ok(_))) = (values.next(), values.next()) {
        let failure = Failure::new("expected one JSON value, got several");
        return Err(failure.help("use `--lines` to enqueue one job per line"));
    }

    let failure = Failure::new(format!("the payload is not JSON: {error}"));
    if !is_argument {
        return Err(failure);
    }
    Err(failure.help(
        "to read a file, write `goqueue enqueue NAME - < FILE`, or `--lines FILE` for one job per line; \
         put JSON itself in single quotes: '{\"id\": 7}'",
    ))
}
