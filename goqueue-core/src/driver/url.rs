//! Driver URLs and the registry of drivers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
};

use super::{DiagnoseFuture, Driver, MigrateFuture};
use crate::{
    config::{Config, bare},
    error::{Error, Result},
};

/// The URL of a backend. `Debug` and `Display` redact user, password and query.
///
/// ```
/// # use goqueue_core::driver::DriverUrl;
/// let url = DriverUrl::new("redis://worker:hunter2@127.0.0.1:6379/0");
/// assert_eq!(url.scheme(), "redis");
/// assert_eq!(url.to_string(), "redis://***@127.0.0.1:6379/0");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct DriverUrl(Arc<str>);

impl DriverUrl {
    /// Creates a URL from any text. It is validated when connecting.
    ///
    /// Removes white space and quotes around it. As in sqlx, `sqlite:FILE` stands for
    /// `sqlite://FILE`, and `mariadb://` for `mysql://`.
    pub fn new(url: impl AsRef<str>) -> Self {
        let url = bare(url.as_ref());
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let has_driver = |scheme| entries().any(|entry| entry.schemes.contains(&scheme));

        Self(match &*scheme.to_ascii_lowercase() {
            "sqlite" if !rest.starts_with("//") => format!("sqlite://{rest}").into(),
            "mariadb" if !has_driver("mariadb") => format!("mysql:{rest}").into(),
            _ => url.into(),
        })
    }

    /// Returns the scheme in lower case, which names the driver. Empty if there is no valid scheme
    /// of letters, digits, `+`, `-` and `.`.
    #[must_use]
    pub fn scheme(&self) -> String {
        self.parts()
            .map_or("", |(scheme, _)| scheme)
            .to_ascii_lowercase()
    }

    /// Splits the URL into scheme and rest. `None` if it is not a URL: all of it may be a secret
    /// that was pasted into the wrong place.
    fn parts(&self) -> Option<(&str, &str)> {
        let is_part = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
        let parts = self.0.split_once("://");
        parts.filter(|(scheme, _)| scheme.chars().all(is_part))
    }

    /// Returns the full URL, including secrets. Only for drivers that connect.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the options in `?key=value&…`, still percent-encoded. The last value of a repeated
    /// key wins.
    #[must_use]
    pub fn options(&self) -> BTreeMap<&str, &str> {
        let query = self.0.split_once('?').map_or("", |(_, query)| query);
        query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .collect()
    }

    /// Connects with the registered driver for the scheme, and not to `state.url` or
    /// `finished.url`.
    pub(crate) async fn connect(&self, config: &Config) -> Result<Arc<dyn Driver>> {
        let connected = (entry_of(config)?.connect)(config.without_other_backends()).await;
        connected.map_err(|error| config.located(error))
    }

    /// Returns the registered driver for the scheme.
    fn entry(&self) -> Result<&'static DriverEntry> {
        let scheme = self.scheme();
        let has_scheme = |entry: &&DriverEntry| entry.schemes.contains(&scheme.as_str());

        // A driver may be registered both as disabled and as compiled in. The compiled entry goes
        // first.
        let mut found: Vec<_> = entries().filter(has_scheme).collect();
        found.sort_by_key(|entry| entry.missing_feature.is_some());

        match found.first() {
            None => Err(Error::UnknownDriver {
                given: scheme,
                allowed: list(entries().flat_map(|entry| entry.schemes), "://"),
                set_by: None,
            }),
            Some(entry) => match entry.missing_feature {
                None => Ok(entry),
                Some(feature) => {
                    let compiled = entries().filter(|entry| entry.missing_feature.is_none());
                    Err(Error::DriverNotCompiled {
                        driver: scheme,
                        feature,
                        compiled: list(compiled.flat_map(|entry| entry.schemes.first()), ""),
                        set_by: None,
                    })
                }
            },
        }
    }
}

fn entries() -> impl Iterator<Item = &'static DriverEntry> {
    inventory::iter::<DriverEntry>.into_iter()
}

/// Returns the names of the drivers' tables in the configuration.
pub(crate) fn tables() -> BTreeSet<&'static str> {
    let names = entries().filter_map(|entry| entry.schemes.first());
    BTreeSet::from_iter(names.copied())
}

/// Lists schemes in order, each followed by `end`.
fn list(schemes: impl Iterator<Item = &'static &'static str>, end: &str) -> String {
    let schemes = BTreeSet::from_iter(schemes);
    if schemes.is_empty() {
        return "none".into();
    }

    let schemes = schemes.into_iter().map(|scheme| format!("{scheme}{end}"));
    schemes.collect::<Vec<_>>().join(", ")
}

/// Returns the registered driver for a configuration.
pub(super) fn entry_of(config: &Config) -> Result<&'static DriverEntry> {
    let entry = config.driver.entry();
    entry.map_err(|error| config.located(error))
}

impl fmt::Display for DriverUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((scheme, rest)) = self.parts() else {
            return f.write_str("***");
        };

        // A password may contain `@`, `/` or `?`: nothing before the last `@` is shown.
        let (secret, rest) = match rest.rsplit_once('@') {
            // The `@` may be part of an option, and a password may follow it.
            Some((before, _))
                if before
                    .split_once('?')
                    .is_some_and(|(_, query)| query.contains('=')) =>
            {
                ("***", "")
            }
            Some((_, rest)) => ("***@", rest),
            None => ("", rest),
        };

        match rest.split_once('?') {
            Some((visible, _)) => write!(f, "{scheme}://{secret}{visible}?***"),
            None => write!(f, "{scheme}://{secret}{rest}"),
        }
    }
}

impl fmt::Debug for DriverUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl From<&str> for DriverUrl {
    fn from(url: &str) -> Self {
        Self::new(url)
    }
}

/// The future returned by connecting.
pub type ConnectFuture = Pin<Box<dyn Future<Output = Result<Arc<dyn Driver>>> + Send>>;

/// A registered driver. The crate of each driver submits one through `inventory`. A program can
/// also pass a driver to [`Queue::new`](crate::Queue::new) without registering it.
pub struct DriverEntry {
    pub(super) schemes: &'static [&'static str],
    /// The Cargo feature that enables this driver, if it is not compiled in.
    missing_feature: Option<&'static str>,
    connect: fn(Config) -> ConnectFuture,
    pub(super) check: Option<fn(&Config) -> Result<()>>,
    pub(super) check_exists: Option<fn(&Config) -> Result<()>>,
    pub(super) diagnose: Option<fn(Config) -> DiagnoseFuture>,
    pub(super) migrate: Option<fn(Config) -> MigrateFuture>,
    pub(super) migration_sql: Option<fn(&Config, u32) -> Result<String>>,
}

impl DriverEntry {
    /// Registers `connect` for `schemes`, in lower case. The first one is also the name of the
    /// driver's table in `goqueue.toml`; see [`Config::driver_table`].
    #[must_use]
    pub const fn new(
        schemes: &'static [&'static str],
        connect: fn(Config) -> ConnectFuture,
    ) -> Self {
        Self {
            schemes,
            missing_feature: None,
            connect,
            check: None,
            check_exists: None,
            diagnose: None,
            migrate: None,
            migration_sql: None,
        }
    }

    /// Registers a driver that is not compiled in, so that errors can name the Cargo feature of
    /// `goqueue` that enables it.
    #[must_use]
    pub const fn disabled(schemes: &'static [&'static str], feature: &'static str) -> Self {
        Self {
            missing_feature: Some(feature),
            ..Self::new(schemes, |_| {
                unreachable!("a disabled driver never connects")
            })
        }
    }

    /// Adds a check of the URL and the driver-specific table that does not connect; see
    /// [`check`](super::check()).
    #[must_use]
    pub const fn with_check(mut self, check: fn(&Config) -> Result<()>) -> Self {
        self.check = Some(check);
        self
    }

    /// Adds a check for a database that connecting would create; see
    /// [`check_exists`](super::check_exists()).
    #[must_use]
    pub const fn with_check_exists(mut self, check: fn(&Config) -> Result<()>) -> Self {
        self.check_exists = Some(check);
        self
    }

    /// Adds a diagnosis; see [`diagnose`](super::diagnose()).
    #[must_use]
    pub const fn with_diagnose(mut self, diagnose: fn(Config) -> DiagnoseFuture) -> Self {
        self.diagnose = Some(diagnose);
        self
    }

    /// Adds a schema migration; see [`migrate`](super::migrate()).
    #[must_use]
    pub const fn with_migrate(mut self, migrate: fn(Config) -> MigrateFuture) -> Self {
        self.migrate = Some(migrate);
        self
    }

    /// Adds the statements of that migration; see [`migration_sql`](super::migration_sql()).
    #[must_use]
    pub const fn with_migration_sql(mut self, sql: fn(&Config, u32) -> Result<String>) -> Self {
        self.migration_sql = Some(sql);
        self
    }
}

impl fmt::Debug for DriverEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DriverEntry")
            .field("schemes", &self.schemes)
            .finish_non_exhaustive()
    }
}

inventory::collect!(DriverEntry);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_after_an_at_sign_are_hidden() {
        let url = DriverUrl::new("postgres://host/db?user=a@b&password=hunter2");
        assert_eq!(url.to_string(), "postgres://***");
    }
}
