//! Checks of the passwords and tokens that give access to the dashboard and the HTTP API.

/// A secret with fewer characters causes a warning.
const SHORTEST: usize = 16;

/// Returns whether this is what a script or a template writes when the secret is missing.
#[must_use]
pub fn is_placeholder(secret: &str) -> bool {
    let word = secret.trim_matches(|c: char| c.is_whitespace() || "\"'<>{}[]-".contains(c));
    let mut known = ["", "nil", "no value", "none", "null", "undefined"].into_iter();
    known.any(|known| known.eq_ignore_ascii_case(word))
        || (secret.starts_with("${") && secret.ends_with('}'))
}

/// Logs a warning about `what` if the secret is short enough to be guessed.
pub fn warn_if_short(what: &str, secret: &str) {
    if secret.chars().count() < SHORTEST {
        tracing::warn!(
            "{what} has fewer than {SHORTEST} characters; create one with `openssl rand -hex 32`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_placeholder_is_one() {
        for text in ["null\n", "None", "\"\"", "<no value>", "---", "${TOKEN}"] {
            assert!(is_placeholder(text), "{text}");
        }

        for text in ["a", "nullable", "$ecret", "!@#$%^&*", "-x-"] {
            assert!(!is_placeholder(text), "{text}");
        }
    }
}
