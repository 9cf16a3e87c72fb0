//! Redaction of secrets in settings.

use std::borrow::Cow;

/// Returns whether messages must not quote the value of this key. A URL may contain a password.
pub(crate) fn is_secret(key: &str) -> bool {
    let last = key.rsplit('.').next().unwrap_or(key);
    [
        "driver",
        "url",
        "password",
        "secret",
        "token",
        "key",
        "credential",
    ]
    .iter()
    .any(|word| last.contains(word))
        || key.starts_with("serve.tokens.")
        // Any header may carry a credential, and a value may be given in place of its file.
        || (key.starts_with("forward.") && key.contains(".header"))
}

/// Replaces the credentials and query strings of all URLs in `text` with `***`, for quoting values
/// of unknown content.
///
/// ```
/// # use goqueue_core::config::redact;
/// assert_eq!(redact("got `redis://:hunter2@db/0`"), "got `redis://***@db/0`");
/// assert_eq!(redact("root:hunter2@db"), "***@db");
/// assert_eq!(redact("sqs://eu-west-1/?token=hunter2"), "sqs://eu-west-1/?***");
/// ```
#[must_use]
pub fn redact(text: &str) -> Cow<'_, str> {
    if !text.contains(['@', '?']) {
        return text.into();
    }

    // A password may contain `@`, `/` or a space: nothing before the last `@` is shown.
    let mut starts = text.match_indices("://").map(|(at, _)| at);
    let start = starts.find(|at| !has_no_login(&text[..*at], &text[at + 3..]));
    let mut ends = text.rmatch_indices('@').map(|(at, _)| at);
    let end = ends.find(|at| !text[..*at].ends_with(LOGIN_SYNTAX));

    match (start, end) {
        (Some(start), Some(end)) if start < end => {
            let mut rest = &text[end..];
            // The `@` may be part of an option, and a password may follow it.
            if text[start..end]
                .split_once('?')
                .is_some_and(|(_, query)| query.contains('='))
            {
                rest = rest.trim_start_matches(|c: char| !c.is_whitespace());
            }

            format!(
                "{}://***{}",
                redact_words(&text[..start]),
                redact_words(rest)
            )
            .into()
        }
        _ => redact_words(text).into(),
    }
}

/// How messages describe the credentials of a URL, up to the `@`.
const LOGIN_SYNTAX: &str = "[user[:password]";

/// Returns whether a URL certainly has no credentials, given the text around its `://`.
fn has_no_login(before: &str, after: &str) -> bool {
    if after.starts_with(LOGIN_SYNTAX) {
        return true;
    }

    let word = after.split(char::is_whitespace).next().unwrap_or_default();
    if word
        .split_once(':')
        .is_some_and(|(_, rest)| rest.contains('@'))
    {
        return false;
    }

    let authority = after.split(['/', '?']).next().unwrap_or_default();
    let has_paths = ["http", "https", "sqlite"]
        .iter()
        .any(|scheme| before.ends_with(scheme));
    let is_quoted_whole = after
        .split_once('`')
        .is_some_and(|(url, _)| !url.contains([':', '@']));
    is_quoted_whole || (has_paths && !authority.contains([':', '@']))
}

/// Hides query strings, and credentials without a scheme.
fn redact_words(text: &str) -> String {
    let mut shown = String::new();
    for word in text.split_inclusive(char::is_whitespace) {
        let host = match (word.find(':'), word.rfind('@')) {
            (Some(colon), Some(at)) if colon < at && !word[colon..].starts_with("://") => {
                let bare = word.trim_start_matches(['"', '\'', '`', '(']);
                shown.push_str(&word[..word.len() - bare.len()]);
                shown.push_str("***");
                &word[at..]
            }
            _ => word,
        };

        let end = host.trim_end_matches(|c: char| !c.is_alphanumeric()).len();
        match host.find('?') {
            Some(query) if query < end => {
                shown.push_str(&host[..=query]);
                shown.push_str("***");
                shown.push_str(&host[end..]);
            }
            _ => shown.push_str(host),
        }
    }

    shown
}

#[cfg(test)]
mod tests {
    use super::redact;

    #[test]
    fn a_login_is_hidden_wherever_it_stands() {
        for (given, shown) in [
            ("redis://:p@ss w/rd?@h/0", "redis://***@h/0"),
            ("'mysql://u:p@h/db', 'x'", "'mysql://***@h/db', 'x'"),
            ("string \"u:p@h\", expected", "string \"***@h\", expected"),
            ("u:p@tcp(h:1)/db?tls=p", "***@tcp(h:1)/db?***"),
            (
                "string \"sqs://r/?key=p'\", x",
                "string \"sqs://r/?***'\", x",
            ),
            ("redis://h/0 is fine, is it?", "redis://h/0 is fine, is it?"),
            (
                "got postgres://h/db?user=a@b&password=p here",
                "got postgres://*** here",
            ),
            ("https://u:p/q@h/a@2x.png", "https://***@2x.png"),
            (
                "expected `redis://h`, got `x://u:p@h`",
                "expected `redis://h`, got `x://***@h`",
            ),
            (
                "`x://u:p@h`: expected `x://[user[:password]@]host`",
                "`x://***@h`: expected `x://[user[:password]@]host`",
            ),
            (
                "`x://[user[:password]@]host`, got `x://u:p@h`",
                "`x://[user[:password]@]host`, got `x://***@h`",
            ),
            ("x://u`v:p@h", "x://***@h"),
            ("https://u/v:p@h", "https://***@h"),
            ("mail me@example.org", "mail me@example.org"),
        ] {
            assert_eq!(redact(given), shown);
        }
    }

    #[test]
    fn an_at_sign_without_a_login_is_unchanged() {
        for text in [
            "expected `postgres://[user[:password]@]host[:port]/database`",
            "https://cdn.example/a/logo@2x.png",
            "sqlite:///srv/shop@2/jobs.db",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
