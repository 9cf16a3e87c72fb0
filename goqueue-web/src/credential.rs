//! Checks of the passwords and tokens that give access to the dashboard and the HTTP API.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, header, request::Parts};
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::time::Instant;

/// A secret with fewer characters can be guessed.
const SHORTEST: usize = 16;

/// Wrong secrets are answered at this pace, after a first burst.
const GUESS_INTERVAL: Duration = Duration::from_secs(1);
const BURST: u32 = 30;

/// The reply to a request that [`Throttle`] refuses.
pub const THROTTLED: &str = "too many wrong passwords or tokens; try again in a second";

/// Slows down the guessing of secrets.
///
/// It counts all callers together, since behind a proxy they have one address. A throttle only
/// works if it also refuses the right guess. It does that only for a short secret, so a stranger
/// cannot lock out those who have a long one.
#[derive(Debug, Default)]
pub struct Throttle {
    /// Each wrong guess moves this time one interval further into the future. Guesses are refused
    /// while it is a whole burst ahead.
    free_at: Mutex<Option<Instant>>,
}

impl Throttle {
    /// Returns whether to refuse a request without telling whether its secret `is_right`.
    pub fn refuses(&self, request: &Parts, is_right: bool) -> bool {
        let Some(given) = secret(&request.headers) else {
            return false;
        };
        if is_right && given.chars().count() >= SHORTEST {
            return false;
        }

        let now = Instant::now();
        let mut free_at = self.free_at.lock();
        let from = free_at.map_or(now, |at| at.max(now));
        let is_refused = from >= now + GUESS_INTERVAL * BURST;
        if !is_refused && !is_right {
            *free_at = Some(from + GUESS_INTERVAL);
        }
        is_refused
    }
}

/// Returns the user name and the password of a request.
pub(crate) fn login(headers: &HeaderMap) -> Option<(String, String)> {
    let login = BASE64_STANDARD.decode(authorization(headers, "basic")?);
    let login = String::from_utf8(login.ok()?).ok()?;
    let (user, password) = login.split_once(':')?;
    Some((user.into(), password.into()))
}

fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (given, rest) = value.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// Returns the bearer token or the password of a request.
fn secret(headers: &HeaderMap) -> Option<String> {
    let bearer = authorization(headers, "bearer").map(String::from);
    bearer.or_else(|| Some(login(headers)?.1))
}

/// Compares in a time that tells nothing about the secret.
pub(crate) fn is_same(given: &str, secret: &str) -> bool {
    given.as_bytes().ct_eq(secret.as_bytes()).into()
}

/// Returns whether a request has this bearer token.
#[must_use]
pub fn has_bearer(request: &Parts, token: &str) -> bool {
    authorization(&request.headers, "bearer").is_some_and(|given| is_same(given, token))
}

/// Returns whether a request has this secret as its bearer token or as its password.
#[must_use]
pub fn has_secret(request: &Parts, own: &str) -> bool {
    secret(&request.headers).is_some_and(|given| is_same(&given, own))
}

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
