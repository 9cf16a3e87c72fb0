//! Parsing of the driver URL.

use std::fmt;

use goqueue_core::{config::ConfigError, driver::DriverUrl};
use redis::{
    ConnectionAddr, ConnectionInfo, IntoConnectionInfo, ProtocolVersion, io::tcp::TcpSettings,
};
use url::Url;

/// The servers of a URL, with the login. Displays no secrets.
#[derive(Clone)]
pub(crate) struct Servers {
    /// One server, or some nodes of a cluster.
    pub(crate) nodes: Vec<ConnectionInfo>,
    pub(crate) is_cluster: bool,
}

impl Servers {
    /// With `has_password`, the password comes from elsewhere, and the URL may have only a user.
    pub(crate) fn parse(url: &DriverUrl, has_password: bool) -> Result<Self, ConfigError> {
        parse(url, has_password)
            .map_err(|problem| ConfigError::new("driver", format!("invalid URL: {problem}")))
    }

    /// Returns whether a connection leaves this machine without TLS.
    pub(crate) fn is_exposed(&self) -> bool {
        self.nodes.iter().any(|node| {
            matches!(node.addr(), ConnectionAddr::Tcp(host, _) if !goqueue_core::config::is_this_machine(host))
        })
    }

    /// Returns whether a connection to another machine accepts any certificate.
    pub(crate) fn is_unverified(&self) -> bool {
        self.nodes.iter().any(|node| {
            matches!(node.addr(), ConnectionAddr::TcpTls { host, insecure: true, .. } if !goqueue_core::config::is_this_machine(host))
        })
    }

    pub(crate) fn skips_verification(&self) -> bool {
        let skips = |node: &ConnectionInfo| {
            matches!(node.addr(), ConnectionAddr::TcpTls { insecure: true, .. })
        };
        self.nodes.iter().any(skips)
    }

    pub(crate) fn has_tls(&self) -> bool {
        let is_tls = |node: &ConnectionInfo| matches!(node.addr(), ConnectionAddr::TcpTls { .. });
        self.nodes.iter().any(is_tls)
    }
}

/// Returns the URL of a unix socket with each `+` in its options read as a space, if it has any.
pub(crate) fn form_encoded(url: &DriverUrl) -> Option<String> {
    let (socket, options) = url.expose().split_once('?')?;
    (url.scheme() == "redis+unix" && options.contains('+'))
        .then(|| format!("{socket}?{}", options.replace('+', "%20")))
}

/// Splits the URL into one for each server. Errors must not contain secrets.
fn parse(url: &DriverUrl, has_password: bool) -> Result<Servers, String> {
    let scheme = url.scheme();
    let rest = url.expose().split_once("://").map_or("", |(_, rest)| rest);

    if scheme == "redis+unix" {
        let options = url.options();
        let unknown = |key: &&&str| !["db", "user", "pass"].contains(*key);
        if let Some(option) = options.keys().find(unknown) {
            return Err(format!(
                "unknown option `{option}`: expected `db`, `user` or `pass`"
            ));
        }

        // `+` and `#` are literal characters, as in the passwords of the other URL forms.
        let rest = rest.replace('+', "%2B").replace('#', "%23");
        return Ok(Servers {
            nodes: vec![server(&format!("{scheme}://{rest}"), "", "")?],
            is_cluster: false,
        });
    }

    // Passwords may contain `@`, `/`, `?` and `:`.
    let (login, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    if !user.is_empty() && password.is_empty() && !has_password {
        return Err(
            "missing password: expected a user with a password, a password alone, or `redis.password_file`".into(),
        );
    }
    let (hosts, options) = split_options(hosts);
    let fragment = if skips_verification(options)? {
        "#insecure"
    } else {
        ""
    };
    if !fragment.is_empty() && !scheme.starts_with("rediss") {
        return Err("expected `rediss://` with an option for certificates".into());
    }

    let (scheme, is_cluster) = match scheme.strip_suffix("-cluster") {
        Some(scheme) => (scheme, true),
        None => (scheme.as_str(), false),
    };
    if !is_cluster && hosts.contains(',') {
        return Err("expected one host, got several: use `redis-cluster://` for a cluster".into());
    }

    let nodes = hosts
        .split(',')
        .map(|host| server(&format!("{scheme}://{host}{fragment}"), user, password));
    let nodes: Vec<_> = nodes.collect::<Result<_, _>>()?;
    if is_cluster && nodes.iter().any(|node| node.redis_settings().db() != 0) {
        return Err("expected no database: a cluster has only database 0".into());
    }

    Ok(Servers { nodes, is_cluster })
}

/// Splits the part of a URL that follows the login before its `?` or `#`.
pub(crate) fn split_options(rest: &str) -> (&str, &str) {
    rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()))
}

/// Reads the options that providers put into their URLs for other clients. Returns whether they ask
/// to accept any certificate.
fn skips_verification(options: &str) -> Result<bool, String> {
    let mut skips = false;
    for option in options.split(['?', '&', '#']).filter(|one| !one.is_empty()) {
        match &*option.to_ascii_lowercase() {
            "insecure" | "ssl_cert_reqs=none" | "ssl_cert_reqs=cert_none" => skips = true,
            // The driver does both anyway: it verifies, and it tries IPv4 and IPv6.
            "ssl_cert_reqs=required" | "ssl_cert_reqs=cert_required" | "family=0" => {}
            _ => {
                let name = option.split_once('=').map_or("", |(name, _)| name);
                return Err(format!(
                    "unsupported option `{name}`: expected only `#insecure`, `family=0`, or \
                     `ssl_cert_reqs` with `none` or `required`"
                ));
            }
        }
    }
    Ok(skips)
}

fn server(url: &str, user: &str, password: &str) -> Result<ConnectionInfo, String> {
    let mut url = Url::parse(url).map_err(|error| error.to_string())?;
    // Characters that are percent-encoded already stay as they are.
    if !user.is_empty() || !password.is_empty() {
        let password = Some(password).filter(|password| !password.is_empty());
        let set = url.set_username(user).and(url.set_password(password));
        set.map_err(|()| "missing host")?;
    }

    let server = url
        .into_connection_info()
        .map_err(|error| error.to_string())?;

    // With RESP3 the client notices a lost connection immediately, not at the next call.
    let settings = server.redis_settings().clone();
    let settings = settings
        .set_protocol(ProtocolVersion::RESP3)
        .set_lib_name("goqueue", env!("CARGO_PKG_VERSION"));

    Ok(server
        .set_redis_settings(settings)
        .set_tcp_settings(TcpSettings::default().set_nodelay(true)))
}

impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self
            .nodes
            .iter()
            .map(|node| node.addr().to_string())
            .collect();
        f.write_str(&nodes.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_are_parsed() {
        for (url, servers, user, password, database) in [
            ("redis://localhost", "localhost:6379", None, None, 0),
            (
                "redis://:pw@10.0.0.1:7000/3",
                "10.0.0.1:7000",
                None,
                Some("pw"),
                3,
            ),
            ("rediss://me:p%40w@h/", "h:6379", Some("me"), Some("p@w"), 0),
            (
                "redis://me:a/b?c@d@h:1/2",
                "h:1",
                Some("me"),
                Some("a/b?c@d"),
                2,
            ),
            ("redis://[::1]:6380", "::1:6380", None, None, 0),
            (
                "redis-cluster://me:pw@a:1,b:2,c",
                "a:1,b:2,c:6379",
                Some("me"),
                Some("pw"),
                0,
            ),
            (
                "redis+unix:///run/r.sock?db=2&user=me&pass=p%26w",
                "/run/r.sock",
                Some("me"),
                Some("p&w"),
                2,
            ),
        ] {
            let parsed = Servers::parse(&DriverUrl::new(url), false).unwrap();
            assert_eq!(parsed.to_string(), servers);

            let settings = parsed.nodes[0].redis_settings();
            let login = (settings.username(), settings.password(), settings.db());
            assert_eq!(login, (user, password, database), "{url}");
        }
    }

    #[test]
    fn only_an_option_that_says_so_skips_the_verification() {
        for (url, skips) in [
            ("rediss://:p#w@h:1", false),
            ("rediss://h?family=0&ssl_cert_reqs=required", false),
            ("rediss://h:1/#insecure", true),
            ("rediss://:pw@h/2?ssl_cert_reqs=CERT_NONE", true),
            ("rediss-cluster://a,b?family=0#insecure", true),
        ] {
            let parsed = Servers::parse(&DriverUrl::new(url), false).unwrap();
            assert_eq!(
                (parsed.skips_verification(), parsed.is_unverified()),
                (skips, skips),
                "{url}"
            );
        }
    }

    #[test]
    fn errors_name_the_problem_and_no_secret() {
        for (url, expected) in [
            ("redis://", "Missing host"),
            ("redis://:hunter2@", "missing host"),
            ("redis://:hunter2@h:port", "invalid port number"),
            ("redis://:hunter2@h:70000", "invalid port number"),
            ("redis://:hunter2@h/one", "Invalid database number"),
            (
                "redis://:hunter2@a,b",
                "expected one host, got several: use `redis-cluster://`",
            ),
            ("redis://hunter2@h", "missing password"),
            (
                "redis://:hunter2@h?db=1",
                "unsupported option `db`: expected only",
            ),
            (
                "redis://h?password=hunter2",
                "unsupported option `password`",
            ),
            ("redis://:hunter2@h#insecure", "expected `rediss://`"),
            ("redis://:hunter2%FF@h", "Password is not valid UTF-8"),
            ("redis://:hunter2@a b", "invalid domain character"),
            ("redis://[::1", "invalid IPv6 address"),
            ("redis-cluster://:hunter2@a,b/1", "expected no database"),
            ("redis-cluster://:hunter2@a,,b", "missing host"),
            ("redis+unix://run/r.sock?pass=hunter2", "Missing path"),
            (
                "redis+unix:///r.sock?pass=hunter2&dbb=1",
                "unknown option `dbb`: expected",
            ),
            (
                "redis+unix:///r.sock?pass=hunter2&db=x",
                "Invalid database number",
            ),
        ] {
            let error = Servers::parse(&DriverUrl::new(url), false)
                .err()
                .unwrap()
                .to_string();
            assert!(
                error.contains(&format!("invalid URL: {expected}")),
                "{error}"
            );
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
