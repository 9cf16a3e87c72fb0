//! Administration that needs only a configuration: checking it, diagnosing the backend, and
//! migrating its schema. None of it requires a connected driver, since backends are diagnosed
//! mostly when connecting fails.

use std::{fmt, future::Future, pin::Pin};

use super::url::entry_of;
use crate::{
    config::Config,
    error::{Error, Result},
};

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What was checked, in a few words, such as "eviction policy".
    pub check: &'static str,
    /// The status.
    pub status: FindingStatus,
    /// What was found. Contains no secrets.
    pub found: String,
    /// How to fix it. `None` only if there is nothing to fix.
    pub fix: Option<String>,
    /// Whether connecting would create or migrate the database. A diagnosis then does not connect.
    pub needs_migration: bool,
}

/// The status of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FindingStatus {
    /// No problem.
    Good,
    /// Unknown, for example because the user lacks a privilege.
    Unknown,
    /// It works now, but may lead to lost jobs or delays.
    Warning,
    /// Jobs may be lost, or the backend cannot be used.
    Problem,
}

impl FindingStatus {
    /// Returns the status as text.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

impl fmt::Display for FindingStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Finding {
    /// The [`check`](Self::check) of whether the backend answers. If it finds a problem,
    /// `goqueue doctor` does not try to connect again.
    pub const REACHABLE: &'static str = "reachable";

    /// Creates a finding without a problem.
    pub fn good(check: &'static str, found: impl Into<String>) -> Self {
        Self {
            check,
            status: FindingStatus::Good,
            found: found.into(),
            fix: None,
            needs_migration: false,
        }
    }

    /// Creates a finding for a check that could not be done, with a way to enable it.
    pub fn unknown(check: &'static str, why: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::bad(check, FindingStatus::Unknown, why.into(), fix.into())
    }

    /// Creates a warning.
    pub fn warning(check: &'static str, found: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::bad(check, FindingStatus::Warning, found.into(), fix.into())
    }

    /// Creates a problem that has to be fixed.
    pub fn problem(check: &'static str, found: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::bad(check, FindingStatus::Problem, found.into(), fix.into())
    }

    /// Marks a finding about a database that connecting would create or migrate.
    #[must_use]
    pub fn before_migration(mut self) -> Self {
        self.needs_migration = true;
        self
    }

    fn bad(check: &'static str, status: FindingStatus, found: String, fix: String) -> Self {
        Self {
            check,
            status,
            found,
            fix: Some(fix),
            needs_migration: false,
        }
    }
}

/// The result of a schema migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaChange {
    /// The schema version before; 0 if there was none.
    pub from: u32,
    /// The schema version now.
    pub to: u32,
}

/// The future returned by a driver's diagnosis.
pub type DiagnoseFuture = Pin<Box<dyn Future<Output = Vec<Finding>> + Send>>;
/// The future returned by a driver's migration.
pub type MigrateFuture = Pin<Box<dyn Future<Output = Result<SchemaChange>> + Send>>;

/// Checks the URL and the driver-specific table without connecting.
///
/// # Errors
/// The configuration error that connecting would return, or an error if there is no such driver.
pub fn check(config: &Config) -> Result<()> {
    match entry_of(config)?.check {
        Some(check) => check(config).map_err(|error| config.located(error)),
        None => Ok(()),
    }
}

/// Checks that connecting would not create a new database, for tools that expect an existing one.
///
/// # Errors
/// A configuration error that names the missing database, or an error if there is no such driver.
pub fn check_exists(config: &Config) -> Result<()> {
    match entry_of(config)?.check_exists {
        Some(check) => check(config).map_err(|error| config.located(error)),
        None => Ok(()),
    }
}

/// Runs all checks of the driver on the configured backend. Makes no lasting changes.
///
/// # Errors
/// [`Error::Unsupported`] if the driver has no diagnosis, or an error if there is no such driver.
/// Problems of the backend are returned as [`Finding`]s.
pub async fn diagnose(config: &Config) -> Result<Vec<Finding>> {
    let entry = entry_of(config)?;
    match entry.diagnose {
        Some(diagnose) => Ok(diagnose(config.clone()).await),
        None => Err(entry.unsupported("diagnosis")),
    }
}

/// Returns the statements that migrate the tables from the schema version `from`, or create them if
/// that is 0. Does not connect.
///
/// # Errors
/// [`Error::Unsupported`] if the backend has no schema, or an error of the configuration.
pub fn migration_sql(config: &Config, from: u32) -> Result<String> {
    let entry = entry_of(config)?;
    let sql = entry
        .migration_sql
        .ok_or_else(|| entry.unsupported("migrations as SQL"))?;
    sql(config, from).map_err(|error| config.located(error))
}

/// Migrates the backend's schema to the current version. Does nothing if it is current.
///
/// # Errors
/// [`Error::Unsupported`] if the backend has no schema, an error if there is no such driver, or the
/// backend's error.
pub async fn migrate(config: &Config) -> Result<SchemaChange> {
    let entry = entry_of(config)?;
    match entry.migrate {
        Some(migrate) => {
            let done = migrate(config.clone()).await;
            done.map_err(|error| config.located(error))
        }
        None => Err(entry.unsupported("migration")),
    }
}

/// Returns the error for a feature that the configured driver lacks: [`Error::Unsupported`], or an
/// error if there is no such driver.
pub fn unsupported(config: &Config, feature: &'static str) -> Error {
    entry_of(config).map_or_else(|error| error, |entry| entry.unsupported(feature))
}

impl super::DriverEntry {
    fn unsupported(&self, capability: &'static str) -> Error {
        Error::Unsupported {
            driver: self.schemes.first().copied().unwrap_or_default(),
            capability,
        }
    }
}
