//! Values as people type them, and as `.env` files pass them on.

use std::path::Path;

/// Removes white space, a byte-order mark and a pair of quotes around a value.
/// `docker run --env-file` keeps quotes.
pub(crate) fn bare(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let unquoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    unquoted('"').or_else(|| unquoted('\'')).unwrap_or(text)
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
