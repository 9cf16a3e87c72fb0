//! Who may call the API.

use std::{fmt, sync::Arc};

use goqueue_web::{
    Access,
    credential::{THROTTLED, Throttle, has_bearer, has_secret, is_placeholder, warn_if_short},
    is_own_form,
    local::SECRET,
};
use http::{StatusCode, request::Parts};
use sha2::{Digest, Sha256};

use crate::problem::Problem;

/// What a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Enqueue,
    /// Numbers, and no data of jobs.
    Metrics,
    /// Includes `Metrics`.
    Read,
    /// Includes all others.
    Admin,
}

impl Right {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Enqueue => "enqueue",
            Self::Metrics => "metrics",
            Self::Read => "read",
            Self::Admin => "admin",
        }
    }

    pub(crate) fn changes(self) -> bool {
        matches!(self, Self::Enqueue | Self::Admin)
    }

    fn includes(self, needed: Self) -> bool {
        self == needed || self == Self::Admin || (self, needed) == (Self::Read, Self::Metrics)
    }
}

/// The bearer tokens of an [`Api`](crate::Api), with their rights. A right may have several tokens,
/// and a token several rights. An empty token, as from a variable that is not set, lets no one in.
/// Nor does a placeholder such as `null`.
#[derive(Clone, Default)]
#[must_use]
pub struct Tokens(Vec<(Right, String)>);

impl Tokens {
    /// Creates a set without any token.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a token that may create jobs, batches and workflows, and send signals.
    pub fn enqueue(self, token: impl Into<String>) -> Self {
        self.with(Right::Enqueue, token)
    }

    /// Adds a token that may only read the counts of queues, for Prometheus and autoscalers.
    pub fn metrics(self, token: impl Into<String>) -> Self {
        self.with(Right::Metrics, token)
    }

    /// Adds a token that may read everything, including payloads and outputs.
    pub fn read(self, token: impl Into<String>) -> Self {
        self.with(Right::Read, token)
    }

    /// Adds a token that may do everything.
    pub fn admin(self, token: impl Into<String>) -> Self {
        self.with(Right::Admin, token)
    }

    pub(crate) fn with(mut self, right: Right, token: impl Into<String>) -> Self {
        let token = token.into();
        let what = format!("a token for the right `{}`", right.as_str());
        if is_placeholder(&token) {
            tracing::error!("ignoring {what}: it is empty, or a placeholder such as `null`");
        } else {
            warn_if_short(&what, &token);
            self.0.push((right, token));
        }
        self
    }

    /// Returns the rights of the tokens that match.
    fn rights(&self, matches: impl Fn(&str) -> bool) -> impl Iterator<Item = Right> {
        let matching = self.0.iter().filter(move |(_, token)| matches(token));
        matching.map(|(right, _)| *right)
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.rights(|_| true)).finish()
    }
}

/// Decides about each request. Its clones share one throttle.
#[derive(Clone, Debug)]
pub(crate) enum Guard {
    /// Every program may do everything. Pages of other sites in a browser may change nothing.
    Open,
    /// The secret of the process may do everything.
    Local(Arc<Throttle>),
    Tokens(Tokens, Arc<Throttle>),
}

impl From<Tokens> for Guard {
    fn from(tokens: Tokens) -> Self {
        Self::Tokens(tokens, Arc::default())
    }
}

impl Guard {
    pub(crate) fn check(&self, request: &Parts, needed: Right) -> Result<(), Problem> {
        let forbidden = |detail: &str| Err(Problem::new(StatusCode::FORBIDDEN, detail));
        let (rights, throttle) = match self {
            Self::Open if needed.changes() && !is_own_form(request) => {
                return forbidden("expected no request from a page of another site");
            }
            Self::Open => return Ok(()),
            Self::Local(throttle) => {
                let right = has_bearer(request, SECRET.text()).then_some(Right::Admin);
                (Vec::from_iter(right), throttle)
            }
            Self::Tokens(tokens, throttle) => {
                let rights = tokens.rights(|token| has_bearer(request, token));
                (Vec::from_iter(rights), throttle)
            }
        };

        if throttle.refuses(request, !rights.is_empty()) {
            return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, THROTTLED));
        }
        if rights.is_empty() {
            let detail = "expected the header `Authorization: Bearer TOKEN` with a valid token";
            return Err(Problem::new(StatusCode::UNAUTHORIZED, detail));
        }

        if rights.iter().any(|right| right.includes(needed)) {
            return Ok(());
        }
        forbidden(&format!(
            "expected a token with the right `{}`",
            needed.as_str()
        ))
    }

    /// Tells callers apart in the log, by the start of the SHA-256 of their token.
    pub(crate) fn caller(&self, request: &Parts) -> String {
        let Self::Tokens(Tokens(tokens), _) = self else {
            return "local".into();
        };

        let own = tokens.iter().find(|(_, token)| has_bearer(request, token));
        let hash = Sha256::digest(own.map_or("", |(_, token)| token));
        format!("{:02x}{:02x}", hash[0], hash[1])
    }

    /// Returns the same rules for the dashboard. Browsers send a token as the password.
    pub(crate) fn for_dashboard(&self) -> Access {
        use goqueue_web::Right::{Change, Login, Read};

        let guard = self.clone();
        Access::by(move |request| {
            let has = |tokens: &Tokens, needed| {
                let mut rights = tokens.rights(|token| has_secret(request, token));
                rights.any(|right| right == needed)
            };
            match &guard {
                Self::Open => Change,
                Self::Local(_) if SECRET.admits(request) => Change,
                Self::Tokens(tokens, _) if has(tokens, Right::Admin) => Change,
                Self::Tokens(tokens, _) if has(tokens, Right::Read) => Read,
                _ => Login,
            }
        })
    }
}
