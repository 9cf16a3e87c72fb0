//! Splits a database URL. The `url` crate refuses forms of libpq: several hosts, and a user without
//! a host.

use std::{collections::BTreeSet, fmt, path::Path};

use goqueue_core::{
    config::{parse_flag, unexpanded},
    driver::DriverUrl,
};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;

const UNENCODED: &str =
    "the URL contains `/` or `?` before `@`; in a password, write them as `%2F` and `%3F`";

/// Parts of the names of options that may restrict whom a client trusts.
const SECURITY: [&str; 13] = [
    "auth", "binding", "cert", "cipher", "encrypt", "gss", "krb", "pass", "require", "secur",
    "ssl", "tls", "verif",
];

/// The decoded parts of a URL. Missing ones are empty.
#[non_exhaustive]
pub struct DatabaseUrl {
    /// The user.
    pub user: String,
    /// The password.
    pub password: String,
    /// At least one host, with its port.
    pub hosts: Vec<(String, Option<u16>)>,
    /// The name of the database.
    pub database: String,
    /// The options, in order.
    pub options: Vec<UrlOption>,
}

impl DatabaseUrl {
    /// Splits a URL.
    ///
    /// # Errors
    /// The problem. It never quotes the URL, since any part may be a misplaced secret.
    pub fn parse(url: &DriverUrl) -> Result<Self, String> {
        let url = url.expose().replace(['\t', '\r', '\n'], "");
        let (_, rest) = url.split_once("://").unwrap_or_default();
        if rest.contains('#') {
            return Err("the URL contains `#`; in a password, write it as `%23`".into());
        }

        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));

        let cause = |problem| {
            if path.contains('@') || query.contains('@') {
                format!("{problem}, or {UNENCODED}")
            } else {
                problem
            }
        };

        let path = path.trim_start_matches('/');
        if path.contains('/') {
            return Err(cause("the URL's path is not a database name".into()));
        }

        let options = form_urlencoded::parse(query.as_bytes()).into_owned();
        let options: Vec<_> = options
            .map(|(name, value)| UrlOption { name, value })
            .collect();
        if options.iter().any(|option| option.name.contains('@')) {
            return Err(UNENCODED.into());
        }

        Ok(Self {
            user: decoded(user)?,
            password: decoded(password)?,
            hosts: hosts
                .split(',')
                .map(host)
                .collect::<Result<_, _>>()
                .map_err(cause)?,
            database: decoded(path)?,
            options,
        })
    }

    /// Parses a port, which may be empty.
    ///
    /// # Errors
    /// The problem.
    pub fn port(text: &str) -> Result<Option<u16>, String> {
        match text.parse() {
            Ok(0) => Err("expected port 1 to 65535, got 0".into()),
            Err(_) if !text.is_empty() => Err("invalid URL: invalid port number".into()),
            port => Ok(port.ok()),
        }
    }
}

fn host(text: &str) -> Result<(String, Option<u16>), String> {
    let parts = text.rsplit_once(':').filter(|_| !text.ends_with(']'));
    let (name, port) = parts.unwrap_or((text, ""));

    let is_ipv6 = name.starts_with('[') && name.ends_with(']');
    if !is_ipv6 && name.contains([':', '[', ']', '(', '<', '$', ' ']) {
        return Err("invalid URL: expected a host name, or an IPv6 address in brackets".into());
    }

    Ok((decoded(name)?, DatabaseUrl::port(port)?))
}

fn decoded(text: &str) -> Result<String, String> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into()),
        Err(_) => Err("the URL is not valid UTF-8; in a password, write `%` as `%25`".into()),
    }
}

/// An option of a URL.
#[non_exhaustive]
pub struct UrlOption {
    /// The name as it was written.
    pub name: String,
    /// The value, which may be a secret.
    pub value: String,
}

impl UrlOption {
    /// Returns the name in lower case without `-` and `_`, since clients spell the same option
    /// differently.
    #[must_use]
    pub fn key(&self) -> String {
        self.name.to_ascii_lowercase().replace(['-', '_'], "")
    }

    /// Returns whether the value stands for the system's root certificates.
    #[must_use]
    pub fn is_system(&self) -> bool {
        self.value == "system" && !Path::new(&self.value).is_file()
    }

    /// Returns the value as the path of a file.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn file(&self) -> Result<&str, String> {
        let Self { name, value } = self;
        let path = Path::new(value);
        if path.exists() {
            return Ok(value);
        }

        let problem = unexpanded(path).unwrap_or_else(|| format!("file `{value}` not found"));
        Err(format!("option `{name}`: {problem}"))
    }

    /// Skips an option of another client, as sqlx does, and warns once. `secure` is the option of
    /// `driver` that verifies the server.
    ///
    /// # Errors
    /// If the connection could be less secure without it, or lead to other tables.
    pub fn skip(&self, driver: &str, secure: &str) -> Result<(), String> {
        static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

        let name = &self.name;
        let key = self.key();
        let value = self.value.to_ascii_lowercase();
        if value.contains('@') {
            return Err(UNENCODED.into());
        }

        let advice = format!("settings belong in the `[{driver}]` table");
        if let "prefix" | "automigrate" = &*key {
            return Err(format!("unknown option `{name}`: {advice}"));
        }

        let is_off = matches!(&*key, "ssl" | "tls" | "usessl" | "requiressl")
            && parse_flag(&value) == Some(false);
        // Such a value suggests that the name is a misspelt `sslmode`.
        let is_mode = value.starts_with("require") || value.starts_with("verify");
        if is_mode || (!is_off && SECURITY.iter().any(|part| key.contains(part))) {
            return Err(format!(
                "unsupported security option `{name}`: remove it, and use `{secure}` to require TLS and verify the server"
            ));
        }

        if WARNED.lock().insert(key) {
            tracing::warn!("ignoring option `{name}` of the URL; {advice}");
        }
        Ok(())
    }
}

impl fmt::Debug for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseUrl").finish_non_exhaustive()
    }
}

impl fmt::Debug for UrlOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UrlOption").finish_non_exhaustive()
    }
}
