//! The database URL and the `[mysql]` table.

use std::{path::PathBuf, sync::Arc, time::Duration};

use goqueue_core::{
    Config, Result,
    config::{ConfigError, deserialize_duration},
    driver::{ConnectFuture, Driver, DriverEntry, DriverUrl},
};
use goqueue_sql::PoolLimits;
use serde::Deserialize;
use sqlx::mysql::MySqlConnectOptions;

use crate::{MysqlDriver, diagnose, dial::Target, driver::NAME, migrate::migrate_schema, url};

/// Longest prefix in bytes. Leaves room for table names within MySQL's limit of 64.
const MAX_PREFIX: usize = 32;
/// Largest size of the driver's own pool.
const MAX_CONNECTIONS: u32 = 10_000;
/// Shortest poll interval. Polling more often costs more than it gains.
const MIN_POLL: Duration = Duration::from_millis(5);

/// The `[mysql]` table of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct MysqlConfig {
    /// The start of each table's name: 1 to 32 ASCII letters, digits or `_`. Default: `"goqueue"`.
    pub prefix: String,
    /// Creates and updates the tables when a program connects. If it is off, connecting to outdated
    /// tables fails until you run `goqueue migrate` or call [`migrate`](crate::migrate()). Default:
    /// `true`.
    pub auto_migrate: bool,
    /// The size of the connection pool: 1 to 10,000. Default: `10`.
    pub max_connections: u32,
    /// How often an idle worker polls: at least 5 ms. MySQL has no notifications, so a job from
    /// another process waits half this time on average. A worker polls sooner after it has found
    /// jobs, and when a job becomes due. Default: `"125ms"`.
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
    /// A file with the password, which replaces that of the URL. It is read for each new
    /// connection. Default: none.
    pub password_file: Option<PathBuf>,
}

impl Default for MysqlConfig {
    fn default() -> Self {
        Self {
            prefix: "goqueue".into(),
            auto_migrate: true,
            max_connections: 10,
            poll_interval: Duration::from_millis(125),
            acquire_timeout: Duration::from_secs(5),
            answer_timeout: Duration::from_secs(20),
            idle_timeout: PoolLimits::default().idle_timeout,
            max_lifetime: PoolLimits::default().max_lifetime,
            password_file: None,
        }
    }
}

impl MysqlConfig {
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
        table.check()?;
        Ok(table)
    }

    fn check(&self) -> Result<(), ConfigError> {
        let refuse = |key: &str, given: &dyn std::fmt::Display, allowed: &str| {
            let problem = format!("expected {allowed}, got {given}");
            Err(ConfigError::new(format!("{NAME}.{key}"), problem))
        };

        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if !(1..=MAX_PREFIX).contains(&self.prefix.len()) || !self.prefix.chars().all(is_plain) {
            let given = format!("`{}`", self.prefix);
            return refuse("prefix", &given, "1 to 32 ASCII letters, digits or `_`");
        }

        if !(1..=MAX_CONNECTIONS).contains(&self.max_connections) {
            return refuse("max_connections", &self.max_connections, "1 to 10000");
        }
        if self.poll_interval < MIN_POLL {
            return refuse(
                "poll_interval",
                &format!("{:?}", self.poll_interval),
                "at least 5ms",
            );
        }

        for (key, given) in [
            ("acquire_timeout", self.acquire_timeout),
            ("answer_timeout", self.answer_timeout),
            ("idle_timeout", self.idle_timeout),
            ("max_lifetime", self.max_lifetime),
        ] {
            if given < Duration::from_millis(100) {
                return refuse(key, &format!("{given:?}"), "at least 100ms");
            }
        }

        Ok(())
    }
}

inventory::submit! {
    DriverEntry::new(&[NAME], connect)
        .with_check(check)
        .with_diagnose(diagnose)
        .with_migrate(migrate_schema)
        .with_migration_sql(crate::migrate::migration_sql)
}

/// Validates the URL and the `[mysql]` table without connecting, for its [`DriverEntry`].
///
/// # Errors
/// The same as for [`MysqlDriver::connect`].
pub fn check(config: &Config) -> Result<()> {
    Target::of(config, &MysqlConfig::of(config)?)?;
    Ok(())
}

/// Connects with the given configuration, for its [`DriverEntry`].
#[must_use = "the driver connects when this is awaited"]
pub fn connect(config: Config) -> ConnectFuture {
    Box::pin(async move {
        let driver = MysqlDriver::connect(&config).await?;
        Ok(Arc::new(driver) as Arc<dyn Driver>)
    })
}

/// Parses the URL. Errors never quote it, since any part may be a misplaced secret.
pub(crate) fn connect_options(url: &DriverUrl) -> Result<MySqlConnectOptions, ConfigError> {
    url::parse(url).map_err(|problem| ConfigError::new("driver", problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(url: &str) -> String {
        connect_options(&DriverUrl::new(url))
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn a_whole_url_is_read() {
        let url = "mysql://user:p%40ss@db.example:3307/shop?ssl-mode=required";
        let options = connect_options(&DriverUrl::new(url)).unwrap();

        assert_eq!(options.get_host(), "db.example");
        assert_eq!(options.get_port(), 3307);
        assert_eq!(options.get_username(), "user");
        assert_eq!(options.get_database(), Some("shop"));
        assert!(connect_options(&DriverUrl::new("mysql://127.0.0.1/shop")).is_ok());
    }

    #[test]
    fn each_wrong_part_of_a_url_is_named_and_no_secret_is() {
        for (url, expected) in [
            ("mysql:///shop", "no host"),
            ("mysql://user:hunter2@:3306/shop", "no host"),
            (
                "mysql://user:hunter2@host:99999/shop",
                "invalid port number",
            ),
            (
                "mysql://user:hunter2@host:0/shop",
                "expected port 1 to 65535, got 0",
            ),
            ("mysql://user:hunter2@host:x/shop", "invalid port number"),
            ("mysql://user:hunter2@host:3306", "has no database name"),
            ("mysql://user:hunter2@host:3306/", "has no database name"),
            (
                "mysql://user:hunter2@host/shop/orders",
                "not a database name",
            ),
            ("mysql://user:hun#ter2@host/shop", "`%23`"),
            ("mysql://user:hunter2@host/shop#x", "`#`"),
            (
                "mysql://user:hunter2@host/shop?ssl-mode=maybe",
                "`verify_identity`, got `maybe`",
            ),
            (
                "mysql://user:hunter2@host/shop?tls=true",
                "option `tls`: remove it, and use `ssl-mode=verify_identity`",
            ),
            (
                "mysql://user:hunter2@host/shop?ssl-ca=/no/such.pem",
                "file `/no/such.pem` not found",
            ),
            (
                "mysql://user:hunter2@host/shop?socket=/no/such.sock",
                "file `/no/such.sock` not found",
            ),
            ("postgres://user:hunter2@host/shop", "scheme `postgres`"),
        ] {
            let problem = problem(url);
            assert!(problem.contains(expected), "{url}: {problem}");
            assert!(
                !problem.contains("hunter2") && !problem.contains("ter2"),
                "{problem}"
            );
        }
    }

    #[test]
    fn the_table_is_checked() {
        for (table, expected) in [
            (
                "prefix = \"a-b\"",
                "`mysql.prefix`: expected 1 to 32 ASCII letters",
            ),
            ("prefix = \"\"", "`mysql.prefix`"),
            (
                "max_connections = 0",
                "`mysql.max_connections`: expected 1 to 10000, got 0",
            ),
            (
                "poll_interval = \"1ms\"",
                "`mysql.poll_interval`: expected at least 5ms, got 1ms",
            ),
            ("answer_timeout = \"1ms\"", "`mysql.answer_timeout`"),
            ("pool = 3", "unknown field `pool`"),
        ] {
            let config = Config::from_toml(&format!("[mysql]\n{table}")).unwrap();
            let problem = MysqlConfig::of(&config).unwrap_err().to_string();
            assert!(problem.contains(expected), "{table}: {problem}");
        }

        let config = Config::from_toml("[mysql]\nprefix = \"shop\"\nauto_migrate = false").unwrap();
        let table = MysqlConfig::of(&config).unwrap();
        assert_eq!((table.prefix.as_str(), table.auto_migrate), ("shop", false));
    }
}
