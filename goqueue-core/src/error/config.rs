//! The error for an invalid setting.

use std::fmt;

use super::secrets::redact;

/// An invalid setting: its key, where it was set, and the problem.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigError {
    pub(crate) key: String,
    pub(crate) origin: Option<String>,
    pub(crate) problem: String,
}

impl ConfigError {
    /// Creates an error about `key`. `problem` reads "expected this, got that". Never put a secret
    /// in it: only the credentials and query strings of URLs are redacted when it is displayed.
    pub fn new(key: impl Into<String>, problem: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            origin: None,
            problem: problem.into(),
        }
    }

    /// Returns the key as written in the file, such as `worker.lease`. Empty if the error concerns
    /// the whole file.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The problem quotes user input, which may be a URL with a password.
        let [key, problem] = [&self.key, &self.problem].map(|text| redact(text));
        match (&*key, self.origin.as_deref().map(redact)) {
            ("", None) => write!(f, "config: {problem}"),
            ("", Some(origin)) => write!(f, "config {origin}: {problem}"),
            (key, None) => write!(f, "config key `{key}`: {problem}"),
            (key, Some(origin)) => write!(f, "config key `{key}` ({origin}): {problem}"),
        }
    }
}

/// Prints the same message as `Display`: a `main` that returns an error prints its `Debug` output.
impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for ConfigError {}
