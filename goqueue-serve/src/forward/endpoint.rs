//! The settings of an endpoint, and their checks.

use std::{fmt, time::Duration};

use goqueue_core::{Error, QueueName, config::is_this_machine, config::redact, remote::Places};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use url::{Position, Url};

use super::{client::Client, gate::Gate, signature::Secret, token::Tokens};

const CALLBACK_TIMEOUT: Duration = Duration::from_secs(3600);
const MOST_ACCEPTED: u32 = 10_000;
const USER_AGENT: &str = concat!("goqueue/", env!("CARGO_PKG_VERSION"));
/// The headers that describe the body, the connection or the job.
const OWN_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "content-type",
    "transfer-encoding",
    "traceparent",
    "tracestate",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// A URL that runs jobs. See [`forward`](super).
#[derive(Clone)]
#[must_use = "pass it to `forward`"]
pub struct Endpoint {
    url: String,
    secrets: Vec<String>,
    may_be_unsigned: bool,
    roots: Option<Vec<u8>>,
    public_url: Option<String>,
    callback_timeout: Duration,
    headers: Vec<(String, String)>,
    max_accepted: Option<u32>,
}

/// An endpoint whose settings are valid.
pub(super) struct Target {
    pub(super) name: String,
    /// The queues in which this endpoint takes precedence over other endpoints.
    pub(super) queues: Vec<QueueName>,
    /// The path of the URL, with its query.
    pub(super) path: Uri,
    /// The headers that every request has.
    pub(super) headers: HeaderMap,
    pub(super) gate: Gate,
    pub(super) places: Option<Places>,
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
            may_be_unsigned: false,
            roots: None,
            public_url: None,
            callback_timeout: CALLBACK_TIMEOUT,
            headers: Vec::new(),
            max_accepted: None,
        }
    }

    /// Signs requests as Standard Webhooks specifies. The key is at least 24 bytes in base64, with
    /// or without `whsec_` before it. Each call adds a signature, so that a key can be replaced
    /// without a failed request.
    pub fn secret(mut self, key: impl Into<String>) -> Self {
        self.secrets.push(key.into());
        self
    }

    /// Allows an endpoint on another machine to have neither a [`secret`](Self::secret) nor an
    /// `Authorization` header. It then cannot tell jobs from the requests of strangers, unless it has
    /// another way, such as a service mesh.
    pub fn unsigned(mut self) -> Self {
        self.may_be_unsigned = true;
        self
    }

    /// Trusts only these certificate authorities, given as PEM, and not those of the system.
    pub fn ca(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.roots = Some(pem.into());
        self
    }

    /// Sets the URL at which the endpoint reaches [`Callbacks`](super::Callbacks), without `/v1`.
    /// Only then do requests have a `callback`, and the endpoint may answer 202. It costs a read of
    /// the state store, which jobs share.
    pub fn public_url(mut self, url: impl Into<String>) -> Self {
        self.public_url = Some(url.into());
        self
    }

    /// Sets how long a job waits for its next callback before the attempt fails: at least 1 ms, by
    /// default an hour. A callback with progress begins this time again.
    pub fn callback_timeout(mut self, timeout: Duration) -> Self {
        self.callback_timeout = timeout;
        self
    }

    /// Adds a header to each request, such as `Authorization`. Its value is never logged.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets how many jobs the endpoint may have at once, from 1 to 10,000, over all workers that
    /// forward the same pattern. A job counts from its request until its result, so also after
    /// a 202. Needs [`public_url`](Self::public_url).
    pub fn max_accepted(mut self, jobs: u32) -> Self {
        self.max_accepted = Some(jobs);
        self
    }

    fn all_headers(&self, url: &Url) -> Result<HeaderMap, Invalid> {
        let usual = [
            (
                header::HOST.as_str(),
                &url[Position::BeforeHost..Position::AfterPort],
            ),
            (header::USER_AGENT.as_str(), USER_AGENT),
        ];
        let given = self.headers.iter().map(|(name, value)| (&**name, &**value));

        let mut all = HeaderMap::new();
        for (name, value) in usual.into_iter().chain(given) {
            let invalid =
                |allowed| Invalid::new("headers", allowed, format!("the header `{name}`"));
            let name = HeaderName::try_from(name).map_err(|_| invalid("valid names"))?;
            if OWN_HEADERS.contains(&name.as_str()) {
                return Err(invalid("only headers that goqueue does not set itself"));
            }

            let value = HeaderValue::try_from(value);
            let mut value = value.map_err(|_| invalid("values of one line each"))?;
            value.set_sensitive(true);
            all.insert(name, value);
        }

        all.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        Ok(all)
    }

    pub(super) fn into_target(self, name: &str, queues: Vec<QueueName>) -> Result<Target, Invalid> {
        let url = parse_url("url", &self.url)?;
        let uri = |text: &str| {
            text.parse::<Uri>()
                .map_err(|error| Invalid::new("url", URL, error))
        };

        match self.max_accepted {
            Some(jobs) if !(1..=MOST_ACCEPTED).contains(&jobs) => {
                return Err(Invalid::new("max_accepted", "1 to 10000", jobs));
            }
            Some(_) if self.public_url.is_none() => {
                return Err(Invalid::new(
                    "public_url",
                    "one beside `max_accepted`",
                    "none",
                ));
            }
            _ => {}
        }
        if self.callback_timeout < Duration::from_millis(1) {
            let given = format!("{:?}", self.callback_timeout);
            return Err(Invalid::new("callback_timeout", "at least 1ms", given));
        }

        let headers = self.all_headers(&url)?;
        let has_proof = !self.secrets.is_empty() || headers.contains_key(header::AUTHORIZATION);
        if !(has_proof || self.may_be_unsigned || url.host_str().is_some_and(is_this_machine)) {
            let allowed = "one for an endpoint on another machine, or an `Authorization` header, or `unsigned`";
            return Err(Invalid::new("secret", allowed, "none"));
        }

        let secrets = self.secrets.iter().map(|key| Secret::parse(key));
        Ok(Target {
            name: name.into(),
            queues,
            path: uri(&url[Position::BeforePath..Position::AfterQuery])?,
            headers,
            gate: Gate::new(name),
            places: self.max_accepted.map(|jobs| Places::new(name, jobs)),
            secrets: secrets.collect::<Result<_, _>>()?,
            client: Client::new(uri(&url[..Position::AfterPort])?, self.roots.as_deref())?,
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
