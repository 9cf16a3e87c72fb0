//! Reads payloads, never more than the driver can store.

use std::io::{self, BufRead, Read};

use goqueue::{config::decode_text, driver::Capabilities};
use serde::de::IgnoredAny;

use crate::failure::{Failure, Result};

/// Reads standard input as one payload.
pub(crate) fn read_all(can: &Capabilities) -> Result<String> {
    let mut bytes = Vec::new();
    let read = io::stdin()
        .take(can.max_payload as u64 + 1)
        .read_to_end(&mut bytes);

    let text = read.and_then(|_| {
        check_size(&bytes, can)?;
        Ok(decode_text(&bytes)?.trim().to_owned())
    });
    text.map_err(|error| {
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
    if size == 0 {
        return Ok(None);
    }
    check_size(&bytes, can)?;

    // The input is split before it is decoded, which would cut the characters of UTF-16 in two.
    let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(&bytes);
    if is_malformed {
        return Err(io::Error::other(
            "expected UTF-8, got invalid bytes: convert the input with `iconv -f ENCODING -t UTF-8`",
        ));
    }

    Ok(Some(text.trim().to_owned()))
}

fn check_size(bytes: &[u8], can: &Capabilities) -> io::Result<()> {
    let limit = can.max_payload;
    let driver = can.driver;
    if bytes.len() > limit {
        let problem = format!(
            "expected at most {limit} bytes, the size limit of driver `{driver}`, got more"
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }

    Ok(())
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
