//! Values as people type them, and as `.env` files pass them on.

use std::{io, path::Path};

/// Decodes the content of a text file. It is UTF-8, unless a byte-order mark says UTF-16, which is
/// what Windows PowerShell writes. For the other crates of goqueue; not part of the public API.
///
/// # Errors
/// If a byte sequence is invalid. The error does not quote it, since the text may be a secret.
#[doc(hidden)]
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let problem = format!(
            "expected UTF-8, or UTF-16 with a byte-order mark, got invalid {}",
            encoding.name()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }

    Ok(text.into_owned())
}

/// Removes white space, a byte-order mark and a pair of quotes around a value.
/// `docker run --env-file` keeps quotes.
pub(crate) fn bare(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let unquoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    unquoted('"').or_else(|| unquoted('\'')).unwrap_or(text)
}

/// Returns whether the host of a URL is a loopback address, `localhost`, or the path of a socket.
#[must_use]
pub fn is_this_machine(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host.eq_ignore_ascii_case("localhost")
        || host.starts_with('/')
        || address.is_ok_and(|address| address.is_loopback())
}

/// Parses `true`, `yes`, `on`, `1` and their opposites, in any case.
#[must_use]
pub fn parse_flag(text: &str) -> Option<bool> {
    match &*text.to_ascii_lowercase() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Returns the problem if a path starts with `~` or a variable, and there is no directory of that
/// name.
#[must_use]
pub fn unexpanded(path: &Path) -> Option<String> {
    let folder = path.parent()?;
    let first = folder.iter().find(|part| *part != "/")?.to_str()?;
    (first.starts_with(['~', '$']) && !folder.is_dir())
        .then(|| format!("only a shell expands `{first}`: write the absolute path"))
}
