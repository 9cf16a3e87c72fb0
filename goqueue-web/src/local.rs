//! The secret of a dashboard or an API that the program has given none.
//!
//! Neither the address of a peer nor a header shows that a request comes from this machine: a proxy
//! or the network of a container makes every request look local. So "local" means that the visitor
//! can read what the process prints.

use std::{env, io::Write, sync::LazyLock};

use http::{HeaderValue, header, request::Parts, uri::Authority};
use uuid::Uuid;

use crate::credential::{has_secret, is_placeholder, is_same, warn_if_short};

/// The variable with the password. An argument would be visible to other users of the machine.
pub const PASSWORD: &str = "GOQUEUE_WEB_PASSWORD";

const COOKIE: &str = "goqueue_token";

/// The secret of this process.
pub static SECRET: LazyLock<Secret> = LazyLock::new(|| {
    let password = env::var(PASSWORD).ok().filter(|text| !is_placeholder(text));
    let Some(password) = password else {
        return Secret::Token(Uuid::new_v4().simple().to_string());
    };

    let password = password.trim_end_matches(['\r', '\n']);
    warn_if_short(PASSWORD, password);
    Secret::Password(password.into())
});

/// What lets a visitor in.
#[expect(missing_debug_implementations, reason = "it is a secret")]
pub enum Secret {
    /// From [`PASSWORD`]. It is never printed, and never accepted in an address.
    Password(String),
    /// Made at random. It ends with the process.
    Token(String),
}

impl Secret {
    /// Returns the password or the token.
    #[must_use]
    pub fn text(&self) -> &str {
        let (Self::Password(text) | Self::Token(text)) = self;
        text
    }

    /// Returns the address of a dashboard in the form that lets a browser in.
    #[must_use]
    pub fn link(&self, address: &str) -> String {
        match self {
            Self::Password(_) => address.into(),
            Self::Token(token) => format!("{address}?token={token}"),
        }
    }

    /// Tells the user how to use the token, unless there is a password. It does not go through
    /// `tracing`, whose events a program may drop, or send to other machines.
    pub fn announce(&self, advice: impl FnOnce(&str) -> String) {
        if let Self::Token(token) = self {
            print(&advice(token));
        }
    }

    /// Returns whether a request to the dashboard has the secret.
    #[must_use]
    pub fn admits(&self, request: &Parts) -> bool {
        let mut tokens = token_in_query(request).into_iter().chain(cookies(request));
        has_secret(request, self.text())
            || matches!(self, Self::Token(own) if tokens.any(|given| is_same(given, own)))
    }
}

pub(crate) fn print(line: &str) {
    // Unlike `eprintln!`, this does not panic if standard error is closed.
    let _ = writeln!(std::io::stderr(), "goqueue: {line}");
}

fn token_in_query(request: &Parts) -> Option<&str> {
    let mut pairs = request.uri.query()?.split('&');
    pairs.find_map(|pair| pair.strip_prefix("token="))
}

fn cookies(request: &Parts) -> impl Iterator<Item = &str> {
    let headers = request.headers.get_all(header::COOKIE).into_iter();
    let pairs = headers.flat_map(|value| value.to_str().unwrap_or_default().split(';'));
    pairs.filter_map(|pair| Some(pair.trim().strip_prefix(COOKIE)?.split_once('=')?.1))
}

/// If the token is in the address, returns the cookie that replaces it, and the link without it. So
/// the token stays out of the address bar, and out of links that are copied from there.
pub(crate) fn exchange(request: &Parts) -> Option<(HeaderValue, String)> {
    let given = token_in_query(request)?;
    if !matches!(&*SECRET, Secret::Token(own) if is_same(given, own)) {
        return None;
    }

    // Browsers share cookies among the ports of a host, and each process has its own token.
    let text = |name: &str| request.headers.get(name)?.to_str().ok();
    let host = text("host").and_then(|host| host.parse::<Authority>().ok());
    let port = host.and_then(|host| host.port_u16()).unwrap_or_default();
    let secure = match text("x-forwarded-proto") {
        Some("https") => "; Secure",
        _ => "",
    };
    let cookie = format!("{COOKIE}_{port}={given}; HttpOnly; SameSite=Lax{secure}");

    let pairs = request.uri.query()?.split('&');
    let rest = Vec::from_iter(pairs.filter(|pair| !pair.starts_with("token=")));
    Some((cookie.try_into().ok()?, format!("?{}", rest.join("&"))))
}
