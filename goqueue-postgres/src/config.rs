//! The database URL and the `[postgres]` table.

use std::{path::PathBuf, sync::Arc, time::Duration};

use goqueue_core::{
    Config, Result,
    config::{ConfigError, deserialize_duration},
    driver::{ConnectFuture, Driver, DriverEntry, DriverUrl},
};
use goqueue_sql::PoolLimits;
use serde::{Deserialize, Deserializer};

use crate::{
    PostgresDriver,
    diagnose::diagnose,
    driver::NAME,
    migrate::{migrate_schema, migration_sql},
    servers::Servers,
    url::SCHEMES,
};

/// The `[postgres]` table of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct PostgresConfig {
    /// Creates and updates the tables when a program connects. If it is off, connecting to outdated
    /// tables fails until you run `goqueue migrate` or call
    /// [`migrate`](goqueue_core::driver::migrate). Default: `true`.
    pub auto_migrate: bool,
    /// The schema of the tables: 1 to 63 ASCII letters, digits, `_` or `-`. Migrating creates it.
    /// Without it, goqueue uses the first schema of the user's `search_path` that has the tables,
    /// or else the first one. Default: by the `search_path`.
    pub schema: Option<String>,
    /// The size of the connection pool: 1 to 10,000. A process may open up to two more: one for
    /// notifications if it runs a worker, and one while it waits for results. Default: `10`.
    pub max_connections: u32,
    /// How often an idle worker polls: 10 ms to 1 minute. Notifications wake it earlier, also for
    /// jobs that were enqueued in a transaction. Default: `"500ms"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub poll_interval: Duration,
    /// How long a call waits for a free connection, or for a new one to open: at least 100 ms.
    /// Default: `"5s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub acquire_timeout: Duration,
    /// How long a call waits for the server's response before it drops the connection: at least 100
    /// ms. Default: `"20s"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub answer_timeout: Duration,
    /// How long an unused connection stays open: at least 100 ms. Default: `"1m"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub idle_timeout: Duration,
    /// How long a connection is used before it is replaced: at least 100 ms. Default: `"30m"`.
    #[serde(deserialize_with = "deserialize_duration")]
    pub max_lifetime: Duration,
    /// Set it if the URL leads to a pooler in transaction mode, such as PgBouncer. Default:
    /// `false`.
    pub pooler: bool,
    /// The URL of the server behind a pooler, for notifications. Without it, workers behind a
    /// pooler only poll. Default: none.
    #[serde(deserialize_with = "deserialize_url")]
    pub listen_url: Option<DriverUrl>,
    /// A file with the password, which replaces that of the URL. It is read for each new
    /// connection. Default: none.
    pub password_file: Option<PathBuf>,
}

fn deserialize_url<'de, D: Deserializer<'de>>(from: D) -> Result<Option<DriverUrl>, D::Error> {
    let url = Option::<String>::deserialize(from)?;
    Ok(url.map(DriverUrl::new))
}

impl Default for PostgresConfig {
    fn default() -> Self {
        Self {
            auto_migrate: true,
            schema: None,
            max_connections: 10,
            poll_interval: Duration::from_millis(500),
            acquire_timeout: Duration::from_secs(5),
            answer_timeout: Duration::from_secs(20),
            idle_timeout: PoolLimits::default().idle_timeout,
            max_lifetime: PoolLimits::default().max_lifetime,
            pooler: false,
            listen_url: None,
            password_file: None,
        }
    }
}

impl PostgresConfig {
    /// Returns how long a statement waits for a lock, in milliseconds. Without a limit, calls that
    /// wait for an open transaction would occupy all connections.
    pub(crate) fn lock_timeout(&self) -> u128 {
        self.acquire_timeout.as_millis().clamp(5_000, 3_600_000)
    }

    pub(crate) fn pool_limits(&self) -> PoolLimits {
        let mut limits = PoolLimits::default();
        limits.max_connections = self.max_connections;
        limits.ping_timeout = self.acquire_timeout;
        limits.idle_timeout = self.idle_timeout;
        limits.max_lifetime = self.max_lifetime;
        limits
    }

    pub(crate) fn of(config: &Config) -> Result<Self> {
        let table: Self = config.driver_table(NAME)?;
        let refuse = |key: &str, given: String, allowed: &str| {
            let problem = format!("expected {allowed}, got {given}");
            Err(ConfigError::new(format!("{NAME}.{key}"), problem).into())
        };

        if !(1..=10_000).contains(&table.max_connections) {
            return refuse(
                "max_connections",
                table.max_connections.to_string(),
                "1 to 10000",
            );
        }

        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        if let Some(schema) = &table.schema
            && !((1..=63).contains(&schema.len()) && schema.chars().all(is_plain))
        {
            return refuse(
                "schema",
                format!("`{schema}`"),
                "1 to 63 ASCII letters, digits, `_` or `-`",
            );
        }

        let poll = table.poll_interval;
        if !(Duration::from_millis(10)..=Duration::from_secs(60)).contains(&poll) {
            return refuse("poll_interval", format!("{poll:?}"), "10ms to 1m");
        }

        for (key, given) in [
            ("acquire_timeout", table.acquire_timeout),
            ("answer_timeout", table.answer_timeout),
            ("idle_timeout", table.idle_timeout),
            ("max_lifetime", table.max_lifetime),
        ] {
            if given < Duration::from_millis(100) {
                return refuse(key, format!("{given:?}"), "at least 100ms");
            }
        }

        Ok(table)
    }
}

inventory::submit! {
    DriverEntry::new(SCHEMES, connect)
        .with_check(check)
        .with_diagnose(diagnose)
        .with_migrate(migrate_schema)
        .with_migration_sql(migration_sql)
}

/// Validates the URL and the `[postgres]` table without connecting.
fn check(config: &Config) -> Result<()> {
    let settings = PostgresConfig::of(config)?;
    listen_options(config, &settings, &connect_options(config, &settings)?)?;
    Ok(())
}

fn connect(config: Config) -> ConnectFuture {
    Box::pin(async move {
        let driver = PostgresDriver::connect(&config).await?;
        Ok(Arc::new(driver) as Arc<dyn Driver>)
    })
}

/// Returns where to listen for notifications. `None` if only a pooler is known.
pub(crate) fn listen_options(
    config: &Config,
    settings: &PostgresConfig,
    database: &Servers,
) -> Result<Option<Servers>, ConfigError> {
    match &settings.listen_url {
        Some(url) => {
            let config = config.clone().with_driver(url.clone());
            parse(&config, settings, "postgres.listen_url").map(Some)
        }
        None if settings.pooler => Ok(None),
        None => Ok(Some(database.clone())),
    }
}

/// Parses the URL of the database.
pub(crate) fn connect_options(
    config: &Config,
    settings: &PostgresConfig,
) -> Result<Servers, ConfigError> {
    parse(config, settings, "driver")
}

fn parse(config: &Config, settings: &PostgresConfig, key: &str) -> Result<Servers, ConfigError> {
    let password = config.password(NAME, settings.password_file.as_deref())?;
    Servers::new(&config.driver, password, settings)
        .map_err(|problem| ConfigError::new(key, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wrong_part_of_a_url_is_named_and_no_secret_is() {
        for (url, expected) in [
            (
                "postgres://user:hunter2@host:99999/shop",
                "invalid port number",
            ),
            (
                "postgres://user:hunter2@host:0/shop",
                "expected port 1 to 65535, got 0",
            ),
            (
                "postgres://user:hunter2@host/shop/orders",
                "not a database name",
            ),
            ("postgres://user:hunter2@host/shop#x", "`#`"),
            (
                "postgres://user:hunter2@host/shop?sslmode=maybe",
                "`verify-full`, got `maybe`",
            ),
            (
                "postgres://user:hunter2@host/shop?ssl=1",
                "unsupported security option `ssl`",
            ),
            (
                "postgres://user:hunter2@host/shop?sslkey=/no.pem",
                "file `/no.pem` not found",
            ),
            ("mysql://user:hunter2@host/shop", "scheme `mysql`"),
        ] {
            let problem = connect_options(
                &Config::default().with_driver(url),
                &PostgresConfig::default(),
            )
            .unwrap_err()
            .to_string();

            assert!(problem.contains(expected), "{url}: {problem}");
            assert!(!problem.contains("hunter2"), "{problem}");
        }
    }

    #[test]
    fn the_table_is_checked() {
        let check = |toml: &str| {
            let toml = format!("driver = \"postgres://localhost/shop\"\n[postgres]\n{toml}");
            let config = Config::from_toml(&toml).unwrap();
            check(&config).and_then(|()| PostgresConfig::of(&config))
        };

        for (toml, expected) in [
            (
                "max_connections = 0",
                "`postgres.max_connections`: expected 1 to 10000, got 0",
            ),
            (
                "poll_interval = \"1ms\"",
                "`postgres.poll_interval`: expected 10ms to 1m, got 1ms",
            ),
            (
                "answer_timeout = \"1ms\"",
                "`postgres.answer_timeout`: expected at least 100ms",
            ),
            (
                "listen_url = \"mysql://host/shop\"",
                "`postgres.listen_url`: expected `postgres://",
            ),
            ("schema = \"a b\"", "`postgres.schema`: expected 1 to 63"),
            ("prefix = \"shop\"", "unknown field `prefix`"),
        ] {
            let problem = check(toml).unwrap_err().to_string();
            assert!(problem.contains(expected), "{toml}: {problem}");
        }

        let set = check("pooler = true\nlisten_url = \"postgres://me:hunter2@host/shop\"").unwrap();
        assert!(
            set.pooler && !format!("{set:?}").contains("hunter2"),
            "{set:?}"
        );
    }
}
