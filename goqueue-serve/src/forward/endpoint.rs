//! The settings of an endpoint, and their checks.

use std::{fmt, time::Duration};

use goqueue_core::{Error, config::redact};
use http::Uri;
use url::Url;

use super::{client::Client, signature::Secret, token::Tokens};

const CALLBACK_TIMEOUT: Duration = Duration::from_secs(3600);

/// A URL that runs jobs. See [`forward`](super).
#[derive(Clone)]
#[must_use = "pass it to `forward`"]
pub struct Endpoint {
    url: String,
    secrets: Vec<String>,
    roots: Option<Vec<u8>>,
    public_url: Option<String>,
    callback_timeout: Duration,
}

/// An endpoint whose settings are valid.
pub(super) struct Target {
    pub(super) uri: Uri,
    pub(super) secrets: Vec<Secret>,
    pub(super) client: Client,
    /// Without a final slash.
    pub(super) public_url: Option<String>,
    pub(super) callback_timeout: Duration,
    pub(super) tokens: Tokens,
}

/// An invalid setting of an endpoint.
#[derive(Clone, Debug)]
pub(super) struct Invalid {
    pub(super) setting: &'static str,
    pub(super) allowed: &'static str,
    pub(super) given: String,
}

impl Invalid {
    pub(super) fn new(
        setting: &'static str,
        allowed: &'static str,
        given: impl fmt::Display,
    ) -> Self {
        Self {
            setting,
            allowed,
            given: given.to_string(),
        }
    }
}

impl From<Invalid> for Error {
    fn from(
        Invalid {
            setting,
            allowed,
            given,
        }: Invalid,
    ) -> Self {
        Self::InvalidSetting {
            setting,
            given,
            allowed,
        }
    }
}

impl Endpoint {
    /// Creates an endpoint with an `http` or `https` URL.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            secrets: Vec::new(),
            roots: None,
            public_url: None,
            callback_timeout: CALLBACK_TIMEOUT,
        }
    }

    /// Signs requests as Standard Webhooks specifies. The key is at least 24 bytes in base64, with or without `whsec_`
    /// before it. Each call adds a signature, so that a key can be replaced without a failed request.
    pub fn secret(mut self, key: impl Into<String>) -> Self {
        self.secrets.push(key.into());
        self
    }

    /// Trusts only these certificate authorities, given as PEM, and not those of the system.
    pub fn ca(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.roots = Some(pem.into());
        self
    }

    /// Sets the URL at which the endpoint reaches [`Callbacks`](super::Callbacks), without `/v1`. Only then do requests
    /// have a `callback`, and the endpoint may answer 202. It costs a read of the state store, which jobs share.
    pub fn public_url(mut self, url: impl Into<String>) -> Self {
        self.public_url = Some(url.into());
        self
    }

    /// Sets how long a job waits for its callback before the attempt fails: at least 1 ms, by default an hour.
    pub fn callback_timeout(mut self, timeout: Duration) -> Self {
        self.callback_timeout = timeout;
        self
    }

    pub(super) fn into_target(self) -> Result<Target, Invalid> {
        let mut url = parse_url("url", &self.url)?;
        url.set_fragment(None);
        let uri = url.as_str().parse::<Uri>();
        let uri = uri.map_err(|error| Invalid::new("url", URL, error))?;
        if self.callback_timeout < Duration::from_millis(1) {
            let given = format!("{:?}", self.callback_timeout);
            return Err(Invalid::new("callback_timeout", "at least 1ms", given));
        }
        let secrets = self.secrets.iter().map(|key| Secret::parse(key));
        Ok(Target {
            uri,
            secrets: secrets.collect::<Result<_, _>>()?,
            client: Client::new(url.scheme() == "https", self.roots.as_deref())?,
            public_url: self.public_url.as_deref().map(base_url).transpose()?,
            callback_timeout: self.callback_timeout,
            tokens: Tokens::default(),
        })
    }
}

const URL: &str = "an `http` or `https` URL without a user or password";

fn parse_url(setting: &'static str, text: &str) -> Result<Url, Invalid> {
    let is_valid = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
    };
    let url = Url::parse(text).ok().filter(is_valid);
    url.ok_or_else(|| Invalid::new(setting, URL, format!("`{}`", redact(text))))
}

fn base_url(text: &str) -> Result<String, Invalid> {
    let url = parse_url("public_url", text)?;
    if url.query().is_some() || url.fragment().is_some() {
        let given = format!("`{}`", redact(text));
        return Err(Invalid::new(
            "public_url",
            "a URL without `?` or `#`",
            given,
        ));
    }
    Ok(url.as_str().trim_end_matches('/').into())
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint")
            .field("url", &redact(&self.url))
            .field("callback_timeout", &self.callback_timeout)
            .finish_non_exhaustive()
    }
}
