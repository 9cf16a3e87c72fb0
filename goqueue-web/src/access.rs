//! Decides what a request to the dashboard may do, and checks passwords, hosts and origins.

use std::{fmt, net::IpAddr, sync::Arc};

use http::{HeaderMap, header, request::Parts, uri::Authority};

use crate::{
    credential::{is_placeholder, is_same, login, warn_if_short},
    local::{self, SECRET},
};

/// What a request may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// See everything, and change it.
    Change,
    /// See everything.
    Read,
    /// Nothing, until the browser has asked for a password.
    Login,
    /// Nothing.
    Denied,
}

/// Decides what each request may do.
#[derive(Clone)]
pub struct Access {
    check: Arc<dyn Fn(&Parts) -> Right + Send + Sync>,
    /// The answer to requests that are denied.
    pub(crate) denial: &'static str,
}

impl Access {
    /// Everybody who knows the password may see and change everything. The browser asks for it; any
    /// user name is valid, and is logged with each change. Use HTTPS outside of a private network.
    ///
    /// An empty password, as from a variable that is not set, lets no one in. Nor does a
    /// placeholder such as `null`. Wrong passwords are throttled. While someone is guessing, that
    /// also locks out those who know a password of fewer than 16 characters.
    pub fn password(password: impl Into<String>) -> Self {
        let password = password.into();
        if is_placeholder(&password) {
            let denial =
                "access denied: the dashboard's password is empty or a placeholder; set one";
            tracing::error!("{denial}");
            return Self {
                denial,
                ..Self::by(|_| Right::Denied)
            };
        }

        warn_if_short("the dashboard's password", &password);
        Self::by(move |request| {
            if has_password(request, &password) {
                Right::Change
            } else {
                Right::Login
            }
        })
    }

    /// Everybody who can read what the process prints may see and change everything.
    ///
    /// This makes a random token, and prints it to standard error. Add `?token=…` to the address of
    /// the dashboard once, and the browser keeps a cookie. If `GOQUEUE_WEB_PASSWORD` is set, the
    /// browser asks for that password instead, and nothing is printed.
    ///
    /// Each process has its own token, so behind a load balancer you need the password.
    #[must_use]
    pub fn local() -> Self {
        Self::announced(Right::Change)
    }

    /// Like [`local`](Self::local), but prints a link to click. `address` is that of the dashboard,
    /// such as `http://127.0.0.1:3000/jobs`.
    #[must_use]
    pub fn local_at(address: impl AsRef<str>) -> Self {
        local::print(&format!(
            "the dashboard is at {}",
            SECRET.link(address.as_ref())
        ));
        Self::with_local_secret(Right::Change)
    }

    /// Like [`local`](Self::local), but nothing can be changed.
    #[must_use]
    pub fn read_only() -> Self {
        Self::announced(Right::Read)
    }

    /// Everybody who can reach the dashboard may see and change everything. Only for a dashboard
    /// behind a login of your own.
    #[must_use]
    pub fn unguarded() -> Self {
        Self::by(|_| Right::Change)
    }

    fn announced(right: Right) -> Self {
        SECRET.announce(|token| {
            format!("to open the dashboard, add this to its address: ?token={token}")
        });
        Self::with_local_secret(right)
    }

    fn with_local_secret(right: Right) -> Self {
        Self::by(move |request| {
            if SECRET.admits(request) {
                right
            } else {
                Right::Login
            }
        })
    }

    /// Calls a function for each request, for example to check the session of your program.
    pub fn by(check: impl Fn(&Parts) -> Right + Send + Sync + 'static) -> Self {
        Self {
            check: Arc::new(check),
            denial: "access denied",
        }
    }

    pub(crate) fn right_for(&self, request: &Parts) -> Right {
        (self.check)(request)
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Access")
    }
}

/// Returns whether a request has this password in its `Authorization` header, with any user name.
/// No request has an empty password.
#[must_use]
pub fn has_password(request: &Parts, password: &str) -> bool {
    let given = login(&request.headers).map(|(_, given)| given);
    !password.is_empty() && given.is_some_and(|given| is_same(&given, password))
}

/// Returns whether a request is for `localhost`, an IP address, or one of the `known` host names.
///
/// Without this check, any web site could let its own name lead to a server on the visitor's
/// machine, and read what it returns. It cannot do so with an IP address.
#[must_use]
pub fn has_known_host(request: &Parts, known: &[String]) -> bool {
    let header = request.headers.get(header::HOST);
    let header = header.and_then(|host| host.to_str().ok()?.parse().ok());
    let authority: Option<Authority> = request.uri.authority().cloned().or(header);

    authority.is_some_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok()
            || known.iter().any(|known| known.eq_ignore_ascii_case(host))
    })
}

/// Returns the user name of a request, if it has one.
pub(crate) fn user(headers: &HeaderMap) -> Option<String> {
    login(headers)
        .map(|(user, _)| user)
        .filter(|user| !user.is_empty())
}

/// Returns whether a form was sent by a page of the dashboard and not by another site. Browsers
/// always send `Sec-Fetch-Site` or `Origin` with a form.
#[must_use]
pub fn is_own_form(request: &Parts) -> bool {
    let text = |name: &str| request.headers.get(name)?.to_str().ok();
    if let Some(site) = text("sec-fetch-site") {
        return site == "same-origin";
    }

    let Some(origin) = text("origin") else {
        return true;
    };

    let origin = origin.split_once("://").map(|(_, host)| host);
    let authority = request.uri.authority().map(|host| host.as_str());
    // A proxy may have replaced `Host`. `X-Forwarded-Host` has the original, and another site
    // cannot set that header.
    let hosts = [text("host"), text("x-forwarded-host"), authority];
    origin.is_some_and(|origin| hosts.contains(&Some(origin)))
}

#[cfg(test)]
mod tests {
    use base64::{Engine, prelude::BASE64_STANDARD};
    use http::Request;

    use super::*;

    fn parts(headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().uri("/?queue=mail");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn a_password_needs_no_certain_user() {
        let login = |login: &str| format!("Basic {}", BASE64_STANDARD.encode(login));
        let access = Access::password("open: sesame");
        let right = |value: &str| access.right_for(&parts(&[("authorization", value)]));

        assert_eq!(right(&login("ann:open: sesame")), Right::Change);
        assert_eq!(right(&login(":open: sesame")), Right::Change);
        for wrong in [login("ann:open"), login("open: sesame"), "Basic %".into()] {
            assert_eq!(right(&wrong), Right::Login, "{wrong}");
        }
        assert_eq!(access.right_for(&parts(&[])), Right::Login);

        assert_eq!(
            user(&parts(&[("authorization", &login("ann:x"))]).headers).as_deref(),
            Some("ann")
        );
    }

    #[test]
    fn forms_of_other_sites_are_recognized() {
        for (headers, is_own) in [
            (vec![("sec-fetch-site", "same-origin")], true),
            (vec![("sec-fetch-site", "same-site")], false),
            (vec![("sec-fetch-site", "cross-site")], false),
            (vec![("host", "a:8080"), ("origin", "http://a:8080")], true),
            (vec![("host", "a:8080"), ("origin", "http://b")], false),
            (vec![("host", "a"), ("origin", "null")], false),
            (
                vec![
                    ("host", "inside"),
                    ("x-forwarded-host", "jobs.example.org"),
                    ("origin", "https://jobs.example.org"),
                ],
                true,
            ),
            // Not a browser.
            (vec![("host", "a")], true),
        ] {
            assert_eq!(is_own_form(&parts(&headers)), is_own, "{headers:?}");
        }
    }
}
